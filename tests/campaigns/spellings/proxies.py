"""Sends the requests of sites through a proxy, and records what its servers receive."""
import contextlib
import functools
import itertools
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import ports
from lab import http1, sockets
from lab.http1 import Http1
from lab.http2 import Http2
from lab.messages import Headers, Message
from lab.proxy import TIMEOUT_SECONDS, Process
from ports import LOOPBACK
from protections import MAP, MAP_NAME
from sites import SERVERS, Site
from traffic import Request

NUMBER_HEADER = "x-number"
COMMON_SECTIONS = f"""\
global
    maxconn 200
    stats socket unix@haproxy.sock level admin

defaults
    mode http
    timeout connect {TIMEOUT_SECONDS}s
    timeout client {TIMEOUT_SECONDS}s
    timeout server {TIMEOUT_SECONDS}s

userlist staff
    user staff insecure-password unused
"""


@dataclass(frozen=True)
class Forwarded:
    """The head of a request as a server received it."""

    server: str
    line: str
    headers: Headers

    @property
    def hosts(self) -> list[str]:
        return [value for name, value in self.headers if name == "host"]


class Recorder:
    """The proxy's servers, which store each request under its number."""

    def __init__(self) -> None:
        self.numbers = itertools.count()
        self.received: dict[str | None, Forwarded] = {}
        self.ports: dict[str, int] = {}
        for server in set(SERVERS.values()):
            _, self.ports[server] = sockets.serve((LOOPBACK, 0), functools.partial(self._record, server))

    def _record(self, server: str, connection: socket.socket) -> None:
        with connection.makefile("rb") as stream:
            head = http1.read_head(stream)
        headers = [(name.lower(), value) for name, value in head.headers if name.lower() not in (NUMBER_HEADER, "connection")]
        self.received[head.header(NUMBER_HEADER)] = Forwarded(server, head.line, tuple(headers))
        connection.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")


@dataclass(frozen=True)
class Proxy:
    recorder: Recorder
    # The port for each seed and version of HTTP.
    ports: dict[int, dict[int, int]]

    def forward(self, site: Site, request: Request) -> Forwarded | None:
        """Sends a request as it is spelled. Returns None if no server received it."""
        number = str(next(self.recorder.numbers))
        connection = sockets.connect((LOOPBACK, self.ports[site.seed][request.version]), TIMEOUT_SECONDS)
        client = Http1(connection) if request.version == 1 else Http2(connection, "http")
        # A proxy may refuse a malformed request by ending the stream or the connection.
        with client, contextlib.suppress(ConnectionError):
            client.exchange(Message(request.line, [("host", request.host), (NUMBER_HEADER, number)]))
        return self.recorder.received.pop(number, None)

    def sections(self, site: Site) -> str:
        prefix = f"site{site.seed}"
        lines = [
            f"frontend {prefix}",
            f"    bind {LOOPBACK}:{self.ports[site.seed][1]}",
            f"    bind {LOOPBACK}:{self.ports[site.seed][2]} proto h2",
            *(f"    http-request {rule}" for rule in site.rules),
            *(f"    use_backend {prefix}_{route}" for route in site.routes),
            f"    default_backend {prefix}_open",
        ]
        for backend, server in SERVERS.items():
            lines.append(f"backend {prefix}_{backend}")
            lines += [f"    http-request {rule}" for rule in site.backend_rules.get(backend, [])]
            lines.append(f"    server one {LOOPBACK}:{self.recorder.ports[server]}")
        return "\n".join(lines) + "\n"


@contextlib.contextmanager
def running(program: str, sites: list[Site], recorder: Recorder) -> Iterator[Proxy]:
    """Runs one process that serves all `sites`."""
    with contextlib.ExitStack() as stack:
        proxy = Proxy(recorder, {site.seed: {1: ports.reserve(stack), 2: ports.reserve(stack)} for site in sites})
        Path(MAP_NAME).write_text(MAP)
        with Process(program, "\n".join([COMMON_SECTIONS, *map(proxy.sections, sites)])):
            yield proxy
