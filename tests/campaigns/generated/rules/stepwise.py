"""Plays each exchange on a connection of its own, one piece of data at a time.

One thread acts as the client and the servers, and waits after each step until the proxy is idle. The proxy therefore
sees the same pieces on every machine, and the step at which it decides is a fact.
"""
import contextlib
import io
import socket
import time

from framework import Facts, Key
from lab import http1
from lab.messages import Message
from lab.proxy import Process
from lab.sockets import client_hello, without_delay

from . import choices
from .case import NOTE_LAYER, SERVERS, SHORT_DELAY_MS, STEPWISE_PORT, TIMEOUT_SECONDS, Exchange, Site
from .message import checked, facts_of, filler, request_of, server_name

SSH_GREETING = b"SSH-2.0-OpenSSH_9.2\r\n"
# This exceeds a short delay by more than the resolution of the programs' timers.
EXPIRY_SECONDS = (SHORT_DELAY_MS + 10) / 1000


def run(process: Process, site: Site) -> Facts:
    # A frontend's delay can be followed by a backend's, and that by the response's.
    short_delays = min(3, sum(line.endswith(f"inspect-delay {SHORT_DELAY_MS}ms") for line in site.lines))
    may_upgrade = " mode tcp" in site.lines and " mode http" in site.lines

    facts = {}
    for number, exchange in enumerate(site.exchanges):
        route = choices.Route(process) if may_upgrade else None
        with contextlib.ExitStack() as sockets:
            visit = Visit(process, exchange, short_delays, route, sockets)
            visit.play()
        visit.wait_for_proxy()
        for layer, fields in (("client", visit.client_facts()), ("server", visit.server_facts())):
            facts |= {Key(layer, str(number), name): value for name, value in fields.items()}
        if route:
            facts[Key(choices.LAYER, str(number), "route")] = route.backend
            facts[Key(NOTE_LAYER, str(number), "routed")] = route.step
    return facts


def request_bytes(exchange: Exchange) -> bytes:
    if exchange.protocol == "tls":
        return client_hello(server_name(exchange))
    return SSH_GREETING if exchange.protocol == "ssh" else http1.encode(request_of(exchange))


def pieces(data: bytes, cuts: tuple[str, ...]) -> dict[str, bytes]:
    """Returns the pieces by the names of the cuts at which they end. The last one is named `end`."""
    offsets = {"first-byte": 1, "in-line": 7, "in-head": len(data) - 2}
    if b" HTTP/1." in data or data.startswith(b"HTTP/1."):
        body = data.index(b"\r\n\r\n") + 4
        offsets |= {"in-head": data.index(b"\r\n") + 4, "before-body": body, "in-body": body + 6}

    found = {}
    start = 0
    for name, end in offsets.items():
        if name in cuts and end < len(data):
            found[name] = data[start:end]
            start = end
    return found | {"end": data[start:]}


class Peer:
    """One end of a connection, which never blocks."""

    def __init__(self, connection: socket.socket) -> None:
        self.socket = without_delay(connection)
        self.socket.setblocking(False)
        self.received = b""
        self.has_ended = False

    def receive(self) -> None:
        try:
            while data := self.socket.recv(65536):
                self.received += data
        except BlockingIOError:
            return
        except OSError:
            pass  # A reset counts as a close.
        self.has_ended = True

    def send(self, data: bytes) -> None:
        # `receive` reports that the proxy has closed the connection.
        with contextlib.suppress(ConnectionError):
            self.socket.sendall(data)

    def shut_down(self) -> None:
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_WR)


class Visit:
    """A client's connection, and the connection that the proxy opens to a server for it."""

    def __init__(
        self,
        process: Process,
        exchange: Exchange,
        short_delays: int,
        route: choices.Route | None,
        sockets: contextlib.ExitStack,
    ) -> None:
        self.process = process
        self.exchange = exchange
        self.short_delays = short_delays
        self.route = route
        self.sockets = sockets
        self.request = request_bytes(exchange)

        self.listeners = [sockets.enter_context(socket.create_server((host, STEPWISE_PORT))) for host in SERVERS]
        for listener in self.listeners:
            listener.setblocking(False)
        self.server: Peer | None = None
        self.addresses: list[str] = []

        # The steps after which the server was connected, and the client was answered or disconnected.
        self.connected = "never"
        self.answered = "later"

        connection = sockets.enter_context(socket.socket())
        connection.settimeout(TIMEOUT_SECONDS)
        connection.bind((exchange.client.source, 0))
        # A connection rule can reject the client before `connect` returns.
        with contextlib.suppress(ConnectionResetError):
            connection.connect(("127.0.0.1", exchange.client.port))
        self.client = Peer(connection)

    def play(self) -> None:
        self._send_request()
        if self.server and self.answered == "later":
            self._send_response(self.server)
        if self.server:
            self.server.shut_down()
            self._finish_step("server-close")

    def _send_request(self) -> None:
        if self._is_answered_after("connect"):
            return
        for name, piece in pieces(self.request, self.exchange.cuts).items():
            self.client.send(piece)
            if self._is_answered_after(name):
                return

        if not self.server:
            # A rule is waiting for more than the client has.
            self.client.shut_down()
            self._is_answered_after("client-close")

    def _is_answered_after(self, step: str) -> bool:
        self._finish_step(step)
        if self.client.received or self.client.has_ended:
            self.answered = step
        return self.answered == step

    def _send_response(self, server: Peer) -> None:
        exchange = self.exchange
        framing = "chunked" if exchange.chunked else "length"
        response = Message(f"HTTP/1.1 {exchange.status} Reason", exchange.reply, filler(exchange.download), framing)
        for name, piece in pieces(http1.encode(response), exchange.reply_cuts).items():
            server.send(piece)
            self._finish_step(name)
            if server.has_ended and self.client.has_ended:
                return

    def _finish_step(self, step: str) -> None:
        self.wait_for_proxy()
        if self.route:
            self.route.after_step(step)
        for listener in self.listeners:
            with contextlib.suppress(BlockingIOError):
                self.server = Peer(self.sockets.enter_context(listener.accept()[0]))
                self.addresses.append(listener.getsockname()[0])
                self.connected = step

        self.client.receive()
        if self.server:
            self.server.receive()

    def wait_for_proxy(self) -> None:
        self.process.wait_until_idle()
        for _ in range(self.short_delays):
            time.sleep(EXPIRY_SECONDS)
            self.process.wait_until_idle()

    def client_facts(self) -> dict[str, str]:
        facts = {"answered": self.answered}
        if not self.client.received:
            return {"status": "closed" if self.client.has_ended else "hangs", **facts}

        try:
            response = checked(http1.read_message(io.BytesIO(self.client.received)))
        except (ConnectionError, ValueError):
            return {"status": "truncated", **facts}
        return {"status": response.status, **facts, **facts_of(response)}

    def server_facts(self) -> dict[str, str]:
        facts = {"servers": " ".join(self.addresses), "connected": self.connected}
        # The proxy may still hold a part of a request that it has answered itself.
        if not self.server or self.answered != "later":
            return facts

        received = self.server.received
        if self.exchange.protocol == "http":
            with contextlib.suppress(ConnectionError, ValueError):
                return facts | facts_of(checked(http1.read_message(io.BytesIO(received))))
        return facts | {"data": "all" if received == self.request else f"{len(received)} bytes"}
