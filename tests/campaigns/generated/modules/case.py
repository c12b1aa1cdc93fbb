"""A case: the files of a proxy, and the steps that are played on it."""
import re
from dataclasses import dataclass, field, fields, is_dataclass
from typing import Any

from lab.messages import Message

Headers = list[tuple[str, str]]

HOME = "127.0.0.1"
FRONTEND_PORT = 8080
# The names of the program under test and of its peer, and so of their files.
PROXY = "haproxy"
PEER = "other"
CONFIG = f"{PROXY}.cfg"
SCRIPT = "script.lua"

# Prefixes of the lines that a case can do without. An entry of a file may hold several lines, which stay together.
OPTIONAL = "? "
BEFORE_RELOAD = "< "
AFTER_RELOAD = "> "

# The time after which a client gives up.
TIMEOUT_SECONDS = 5.0
CHUNK_SIZE = 4000


@dataclass
class Content:
    """What requests and responses have in common."""

    headers: Headers = field(default_factory=list)
    text: str = ""
    # Unless this is 0, the body repeats `text` up to this size.
    size: int = 0
    # "none", "length", "chunked" or "close". In HTTP/2, only "length" announces the size.
    framing: str = "none"
    trailers: Headers = field(default_factory=list)

    def body(self) -> bytes:
        data = self.text.encode("latin1")
        if data and self.size:
            return (data * (self.size // len(data) + 1))[:self.size]
        return data

    def message(self, line: str, *first_headers: tuple[str, str]) -> Message:
        return Message(line, [*first_headers, *self.headers], self.body(), self.framing, CHUNK_SIZE, self.trailers)


@dataclass
class Request(Content):
    version: str = "1.1"
    method: str = "GET"
    target: str = "/"
    host: str = "site.test"
    port: int = FRONTEND_PORT
    source: str = HOME


@dataclass
class Response(Content):
    framing: str = "length"
    status: int = 200
    # Whether the server honours validators and ranges.
    is_conditional: bool = False
    # Whether the server honours Accept-Encoding.
    compresses: bool = False
    early_hints: bool = False
    # HTTP/2 error codes, with which the server resets the stream instead of the response or of its end.
    refusal: int = 0
    reset: int = 0
    # The form of a FastCGI response.
    newline: str = "\r\n"
    first_record_size: int = 8184
    stderr: str = ""
    exit_status: int = 0


@dataclass
class Exchange:
    """A request, and the replies of the server and of the SPOE agent."""

    request: Request = field(default_factory=Request)
    response: Response = field(default_factory=Response)
    # The scope, name and value of variables. See `mocks.agent.encode_value`; `None` unsets a variable.
    agent_actions: list[tuple[str, str, str | None]] = field(default_factory=list)
    # "close", "disconnect" or "silent".
    agent_failure: str = ""
    returns_statistics: bool = False


@dataclass
class Command:
    text: str
    process: str = PROXY
    returns_statistics: bool = False


@dataclass
class Connection:
    """A TCP client, which lets the proxy handle each piece before it sends the next."""

    port: int
    pieces: list[str]
    reads: bool = True


@dataclass
class Datagram:
    port: int
    text: str


@dataclass
class Pause:
    seconds: float


@dataclass
class Restart:
    process: str


@dataclass
class Reload:
    """Applies the lines with the prefix `AFTER_RELOAD`, and removes those with `BEFORE_RELOAD`."""


Step = Exchange | Command | Connection | Datagram | Pause | Restart | Reload
CLASSES = {kind.__name__: kind for kind in (Request, Response, *Step.__args__)}


@dataclass
class Site:
    area: str
    files: dict[str, list[str]]
    steps: list[Step]
    # Whether clients reuse their connections.
    keep_alive: bool = False
    # The seconds that a step may wait for a CPU before a timer could change its result.
    max_delay: float = TIMEOUT_SECONDS / 2

    @staticmethod
    def from_json(stored: dict[str, Any]) -> "Site":
        return Site(**(stored | {"steps": [decode(step) for step in stored["steps"]]}))

    def to_json(self) -> dict[str, Any]:
        return changed_fields(self) | {"steps": [encode(step) for step in self.steps]}

    def lines(self) -> list[str]:
        return [line for entries in self.files.values() for entry in entries for line in entry.split("\n")]

    def source_of(self, label: str) -> str:
        """Returns the first line with a label such as `x7`, which names a header, an argument or a Lua value."""
        line = next((line for line in self.lines() if re.search(rf"(?<![\w\\]){label}\b", line)), "")
        return without_prefix(line).strip()

    def __str__(self) -> str:
        lines = [f"area {self.area}" + (" with keep-alive" if self.keep_alive else "")]
        for name, entries in self.files.items():
            lines += [f"--- {name}", *entries]
        lines.append("--- steps")
        lines += [f"{number} {summary(step)}" for number, step in enumerate(self.steps)]
        return "\n".join(lines)


def is_optional(entry: str) -> bool:
    return entry.startswith((OPTIONAL, BEFORE_RELOAD, AFTER_RELOAD))


def without_prefix(entry: str) -> str:
    return entry[len(OPTIONAL):] if is_optional(entry) else entry


def changed_fields(item: Any) -> dict[str, Any]:
    """Returns the fields of a dataclass that differ from their defaults."""
    changed = {}
    for one in fields(item):
        default = one.default_factory() if callable(one.default_factory) else one.default
        if getattr(item, one.name) != default:
            changed[one.name] = getattr(item, one.name)
    return changed


def encode(item: Any) -> Any:
    if not is_dataclass(item):
        return item
    return {type(item).__name__: {name: encode(value) for name, value in changed_fields(item).items()}}


def decode(stored: Any) -> Any:
    if isinstance(stored, list):
        return [tuple(item) if isinstance(item, list) else item for item in stored]
    if not isinstance(stored, dict):
        return stored
    [(kind, values)] = stored.items()
    return CLASSES[kind](**{name: decode(value) for name, value in values.items()})


def summary(item: Any) -> str:
    """Returns the `repr` of a step without the fields that have their defaults."""
    if not is_dataclass(item):
        return repr(item)
    values = ", ".join(f"{name}={summary(value)}" for name, value in changed_fields(item).items())
    return f"{type(item).__name__}({values})"
