"""HTTP messages, and what the blocking clients of all versions have in common."""
import select
import socket
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Self

Headers = Sequence[tuple[str, str]]
Fields = list[tuple[bytes, bytes]]
HOST = "site.test"


@dataclass
class Message:
    """A request or a response in the form of HTTP/1. HTTP/2 and 3 translate its first line and its Host header."""

    line: str = ""
    headers: Headers = ()
    body: bytes = b""
    # "length" or "chunked" adds that header when the message is sent. In HTTP/2 and 3, only "length" does.
    framing: str = field(default="none", repr=False)
    chunk_size: int = field(default=1 << 30, repr=False)
    trailers: Headers = field(default=(), repr=False)

    # How a received message has ended: "complete", "closed", or "reset" with the code of HTTP/2 or 3.
    end: str = field(default="closed", repr=False)
    # Whether the peer has stated that it did not process the request.
    is_declined: bool = field(default=False, repr=False)
    interim: list["Message"] = field(default_factory=list, repr=False)
    head_time: float = field(default=0, repr=False)

    @property
    def status(self) -> str:
        return self.line[9:12]

    @property
    def is_complete(self) -> bool:
        return self.end == "complete"

    def values(self, name: str) -> list[str]:
        return [value for other, value in self.headers if other.lower() == name]

    def header(self, name: str) -> str | None:
        values = self.values(name)
        return ", ".join(values) if values else None

    def add_head(self, head: "Message", is_final: bool) -> None:
        if is_final:
            self.line = head.line
            self.headers = head.headers
            self.head_time = time.monotonic()
        else:
            self.interim.append(head)

    def add_fields(self, fields: Iterable[tuple[bytes, bytes]]) -> None:
        """Adds a field section of a response in HTTP/2 or 3."""
        headers = decoded(fields)
        if self.line:
            self.trailers = headers
        else:
            (_, status), *others = headers
            self.add_head(Message(f"HTTP/2.0 {status}", tuple(others)), is_final=not status.startswith("1"))

    def request_fields(self, scheme: str) -> Fields:
        """Returns the head of a request in HTTP/2 or 3. The first header must be Host."""
        method, target, _ = self.line.split(" ")
        (_, host), *others = self.headers
        headers = [(":method", method), (":scheme", scheme), (":authority", host), (":path", target)]
        headers += [(name, value) for name, value in others if name.lower() != "connection"]
        if self.framing == "length":
            headers.append(("content-length", str(len(self.body))))
        return encoded(headers)


def request(target: str, method: str = "GET", headers: Iterable[tuple[str, str]] = (), body: bytes = b"") -> Message:
    framing = "length" if method == "POST" else "none"
    return Message(f"{method} {target} HTTP/1.1", (("Host", HOST), *headers), body, framing)


def encoded(headers: Headers) -> Fields:
    return [(name.lower().encode(), value.strip().encode("latin1")) for name, value in headers]


def decoded(fields: Iterable[tuple[bytes, bytes]]) -> Headers:
    return [(name.decode("latin1"), value.decode("latin1")) for name, value in fields]


class Client(ABC):
    """A connection, which never repeats a request. Each wait ends after the socket's timeout."""

    def __init__(self, connection: socket.socket) -> None:
        self.socket = connection
        # Whether the peer has announced that it takes no further requests.
        self.is_closing = False
        # The responses that have not ended, by stream.
        self.pending: dict[int, Message] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @abstractmethod
    def send(self, request: Message) -> Message:
        """Queues a request, and returns the response that `receive` fills in. After an error, it has what arrived."""

    @abstractmethod
    def step(self) -> None:
        """Sends what is queued, in one write if possible, and handles the next input."""

    def receive(self) -> None:
        while self.pending:
            self.step()

    def exchange(self, request: Message) -> Message:
        response = self.send(request)
        self.receive()
        return complete(response)

    def is_readable(self, seconds: float = 0) -> bool:
        poll = select.poll()
        poll.register(self.socket, select.POLLIN)
        return bool(poll.poll(max(0, seconds) * 1000))

    def is_reusable(self) -> bool:
        """Handles what has arrived on an idle connection, and returns whether it takes another request."""
        try:
            while not self.is_closing and self.is_readable():
                self.step()
        except OSError:
            return False
        return not self.is_closing

    def close(self) -> None:
        self.socket.close()

    def _end_stream(self, stream: int, end: str, is_declined: bool = False) -> None:
        if response := self.pending.pop(stream, None):
            response.end = end
            response.is_declined = is_declined

    def _go_away(self, first_declined: int) -> None:
        self.is_closing = True
        for stream in [stream for stream in self.pending if stream >= first_declined]:
            self._end_stream(stream, "closed", is_declined=True)


def complete(response: Message) -> Message:
    """Returns the response if it is complete. A declined request raises `ConnectionAbortedError`."""
    if response.is_declined:
        raise ConnectionAbortedError("the request was declined")
    if not response.is_complete or not response.status.isdigit():
        raise ConnectionResetError(f"{response.end} after {response.line!r}")
    return response
