"""A client's connections over HTTP/1.1 and HTTP/2."""
import http.client
import random
import select
import socket
import time
from collections.abc import Iterable
from dataclasses import dataclass, field
from types import TracebackType
from typing import Self

import h2.connection
import h2.errors
import h2.events

TIMEOUT_SECONDS = 7
FAILURES = (OSError, http.client.HTTPException)


def symptom(error: Exception) -> str:
    if isinstance(error, TimeoutError):
        return "hangs"
    return "refused" if isinstance(error, ConnectionRefusedError) else "ended"


@dataclass
class Response:
    status: int
    body: bytes = b""
    cookies: list[str] = field(default_factory=list)


@dataclass(frozen=True)
class Sighting:
    """A response's origin, and the time from its request to its head."""

    began: float
    ended: float
    process: str  # NODE/PID, or in `mode tcp` only the node or, for a session that can move, "vip:ADDRESS"


class Connection:
    def __init__(self, stream: socket.socket, sightings: list[Sighting]) -> None:
        self.socket = stream
        self.sightings = sightings
        self.address: str = stream.getpeername()[0]
        self.opened = self.used = time.monotonic()
        self.node: str | None = None  # "vip" for a session that moves with the VIP
        self.is_closing = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.close()

    def close(self) -> None:
        self.socket.close()

    def is_readable(self, seconds: float = 0) -> bool:
        poll = select.poll()
        poll.register(self.socket, select.POLLIN)
        return bool(poll.poll(max(0, seconds) * 1000))

    def is_reusable(self) -> bool:
        return not self.is_closing and not self.is_readable()

    def request(self, path: str) -> Response:
        raise NotImplementedError

    def note_head(self, fields: dict[str, str]) -> None:
        if process := fields.get("x-process") or fields.get("x-via"):
            self.node = process.split("/")[0]
            self.sightings.append(Sighting(self.used, time.monotonic(), f"vip:{self.address}" if process == "vip" else process))

    def response_from(self, fields: Iterable[tuple[bytes, bytes]]) -> Response:
        head = {name.decode(): value.decode() for name, value in fields}
        self.note_head(head)
        return Response(int(head[":status"]))


def request_fields(scheme: bytes, path: str) -> list[tuple[bytes, bytes]]:
    return [(b":method", b"GET"), (b":scheme", scheme), (b":authority", b"site.test"), (b":path", path.encode())]


class Http1(Connection):
    def request(self, path: str, method: str = "GET", fields: str = "") -> Response:
        self.used = time.monotonic()
        fields += "Content-Length: 0\r\n" * (method == "POST")
        self.socket.sendall(f"{method} {path} HTTP/1.1\r\nHost: site.test\r\n{fields}\r\n".encode())
        with http.client.HTTPResponse(self.socket) as response:
            response.begin()
            self.note_head(dict(response.headers.items()))
            self.is_closing = bool(response.will_close)
            return Response(response.status, response.read(), response.headers.get_all("set-cookie", []))

    def upgrade(self) -> None:
        """Turns the connection into an echo session."""
        if self.request("/echo", fields="Connection: upgrade\r\nUpgrade: echo\r\n").status != 101:
            raise ConnectionResetError

    def echo(self) -> str:
        sent, received = random.randbytes(200), b""
        self.socket.sendall(sent)
        while len(received) < len(sent):
            if not (piece := self.socket.recv(len(sent))):
                raise ConnectionResetError
            received += piece
        return "ok" if received == sent else "wrong bytes"


class Http2(Connection):
    def __init__(self, stream: socket.socket, sightings: list[Sighting]) -> None:
        super().__init__(stream, sightings)
        self.codec = h2.connection.H2Connection()
        self.codec.initiate_connection()

    def burst(self, path: str, count: int) -> list[Response]:
        """Sends requests at once, and returns the responses to those that the proxy has not declined with GOAWAY."""
        self.used = time.monotonic()
        pending: set[int] = set()
        for _ in range(count):
            pending.add(stream := self.codec.get_next_available_stream_id())
            self.codec.send_headers(stream, request_fields(b"http", path), end_stream=True)

        responses = []
        while pending:
            self.socket.sendall(self.codec.data_to_send())
            for event in self._receive_frame():
                if isinstance(event, h2.events.ResponseReceived):
                    responses.append(self.response_from(event.headers))
                    pending.discard(event.stream_id)
                elif isinstance(event, h2.events.ConnectionTerminated):
                    pending = {stream for stream in pending if stream <= (event.last_stream_id or 0)}
                elif isinstance(event, h2.events.StreamReset) and event.stream_id in pending:
                    if event.error_code != h2.errors.ErrorCodes.REFUSED_STREAM:
                        raise ConnectionResetError
                    pending.discard(event.stream_id)
        return responses

    def _receive_frame(self) -> list[h2.events.Event]:
        head = self._receive(9)
        state = self.codec.state_machine.state
        events = self.codec.receive_data(head + self._receive(int.from_bytes(head[:3], "big")))
        # The library rejects all frames after GOAWAY, although earlier streams continue (RFC 9113, section 6.8).
        self.codec.state_machine.state = state
        return events

    def _receive(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            if not (piece := self.socket.recv(size - len(data))):
                raise ConnectionResetError
            data += piece
        return data
