"""A configuration with its requests, and the addresses that they use."""
from dataclasses import dataclass, fields
from typing import NamedTuple

Headers = tuple[tuple[str, str], ...]

TIMEOUT_SECONDS = 10
SOURCES = ["127.0.0.1", "10.1.2.3", "192.168.1.46", "203.0.113.9"]
SERVERS = ["127.0.1.1", "127.0.1.2", "127.0.1.3"]
DEAD_SERVER = "127.0.1.9"
CLEAR_PORT = 8080
TLS_PORT = 8443
SERVER_PORT = 9000
STEPWISE_PORT = 9001
SHORT_DELAY_MS = 5
# The places at which a stepwise client or server can pause.
CUTS = ("first-byte", "in-line", "in-head", "before-body", "in-body")
# The layer of facts that are not compared, but describe the circumstances of others.
NOTE_LAYER = "note"
# As a header's value: the cookies that earlier responses have set.
COOKIE_JAR = "JAR"
# As a status: the server closes the connection instead of responding.
NO_RESPONSE = 0


class Client(NamedTuple):
    source: str = SOURCES[0]
    port: int = CLEAR_PORT
    version: str = "1.1"


@dataclass(frozen=True)
class Exchange:
    """A request and the server's reply. The exchanges of a client share a connection until one is the `last`."""

    client: Client = Client()
    method: str = "GET"
    host: str = "example.com"
    target: str = "/"
    headers: Headers = ()
    upload: int = 0
    status: int = 200
    reply: Headers = ()
    download: int = 20
    chunked: bool = False
    last: bool = False
    # Only stepwise cases use the remaining fields. With the protocol `tls` or `ssh`, the client sends only a greeting.
    protocol: str = "http"
    cuts: tuple[str, ...] = ()
    reply_cuts: tuple[str, ...] = ()

    @staticmethod
    def from_json(stored: dict) -> "Exchange":
        converted = {name: tuple(map(tuple, stored.get(name, ()))) for name in ("headers", "reply")}
        converted |= {name: tuple(stored.get(name, ())) for name in ("cuts", "reply_cuts")}
        converted["client"] = Client(*stored.get("client", ()))
        return Exchange(**(stored | converted))

    def to_json(self) -> dict:
        """Returns the fields that differ from their defaults."""
        values = vars(self)
        return {field.name: values[field.name] for field in fields(self) if values[field.name] != field.default}


@dataclass(frozen=True)
class Site:
    """A case. `fixture.render` adds the lines that all configurations have."""

    lines: list[str]
    exchanges: list[Exchange]
    # Whether stepwise.py plays the exchanges.
    is_stepwise: bool = False

    @staticmethod
    def from_json(stored: dict) -> "Site":
        exchanges = [Exchange.from_json(exchange) for exchange in stored["exchanges"]]
        return Site(stored["lines"], exchanges, stored.get("is_stepwise", False))

    def to_json(self) -> dict:
        stored = {"lines": self.lines, "exchanges": [exchange.to_json() for exchange in self.exchanges]}
        return stored | {"is_stepwise": True} if self.is_stepwise else stored

    def __str__(self) -> str:
        return "\n".join([*self.lines, *map(str, self.exchanges)])
