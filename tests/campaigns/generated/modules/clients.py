"""HTTP/1, HTTP/2 and TCP clients."""
import contextlib
import socket
import zlib
from collections.abc import Callable
from dataclasses import dataclass, field, replace

from h2 import events
from h2.exceptions import H2Error

from rules.message import Message, read_message

from . import http1
from .case import HOME, TIMEOUT_SECONDS, Connection, Request
from .http2 import Http2, decoded

# A proxy that responds before it has read a larger body may close the connection.
MAX_BODY_FOR_REUSE = 1000


@dataclass
class Received:
    """A response, as far as it has arrived."""

    status: str = "none"
    reason: str = ""
    interim: list[str] = field(default_factory=list)
    head: Message = field(default_factory=lambda: Message("", ()))
    body: http1.Body = field(default_factory=http1.Body)
    # "complete", "closed", "hangs", "malformed", or "reset" with the code of HTTP/2.
    end: str = "closed"

    def decoded_body(self) -> bytes:
        data = self.body.data
        coding = self.head.header("content-encoding")
        if not data or coding not in ("gzip", "deflate"):
            return data
        has_header = coding == "gzip" or data.startswith(b"\x78")
        try:
            return zlib.decompress(data, zlib.MAX_WBITS | 32 if has_header else -zlib.MAX_WBITS)
        except zlib.error:
            return b"cannot be decoded: " + data


def connect(port: int, source: str = HOME) -> socket.socket:
    connection = socket.create_connection((HOME, port), TIMEOUT_SECONDS, (source, 0))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


class Http1Client:
    def __init__(self, connection: socket.socket) -> None:
        self.connection = connection

    def exchange(self, request: Request, received: Received) -> None:
        with_host = replace(request, headers=[("Host", request.host), *request.headers])
        self.connection.sendall(http1.encode(f"{request.method} {request.target} HTTP/{request.version}", with_host))

        with self.connection.makefile("rb") as stream:
            while (head := read_message(stream, head_only=True)).status.startswith("1"):
                received.interim.append(head.status)
            received.head = head
            received.status = head.status
            received.reason = head.line[len("HTTP/1.1 200 "):]
            if request.method != "HEAD" and head.status not in ("204", "304"):
                received.body = http1.read_body(stream, head)
        if received.body.is_complete:
            received.end = "complete"


class Http2Client(Http2):
    def __init__(self, connection: socket.socket) -> None:
        super().__init__(connection, is_client=True)

    def exchange(self, request: Request, received: Received) -> None:
        stream = self.codec.get_next_available_stream_id()
        target = [(":scheme", "https"), (":authority", request.host), (":path", request.target)]
        self.send(stream, [(":method", request.method), *target], request)

        for event in self.events():
            if getattr(event, "stream_id", None) != stream:
                continue
            match event:
                case events.InformationalResponseReceived():
                    received.interim.append(dict(decoded(event.headers))[":status"])
                case events.ResponseReceived():
                    (_, received.status), *headers = decoded(event.headers)
                    received.head = Message("", tuple(headers))
                case events.DataReceived():
                    received.body.data += event.data
                case events.TrailersReceived():
                    received.body.trailers = decoded(event.headers)
                case events.StreamEnded():
                    received.end = "complete"
                    return
                case events.StreamReset():
                    received.end = f"reset {int(event.error_code)}"
                    return


class Clients:
    """With `keep_alive`, holds an idle connection for each version of HTTP."""

    def __init__(self, keep_alive: bool) -> None:
        self.keep_alive = keep_alive
        self.idle: dict[str, Http1Client | Http2Client] = {}

    def exchange(self, request: Request) -> Received:
        received = Received()
        client = self.idle.pop(request.version, None)
        try:
            if not client:
                connection = connect(request.port, request.source)
                client = Http2Client(connection) if request.version == "2" else Http1Client(connection)
            client.exchange(request, received)
        except TimeoutError:
            received.end = "hangs"
        except (ValueError, H2Error):
            received.end = "malformed"
        except (OSError, EOFError):
            received.end = "closed"

        if client and self.keep_alive and allows_reuse(request, received):
            self.idle[request.version] = client
        elif client:
            client.connection.close()
        return received

    def close(self) -> None:
        for client in self.idle.values():
            client.connection.close()
        self.idle.clear()


def allows_reuse(request: Request, received: Received) -> bool:
    return (
        received.status == "200"
        and received.end == "complete"
        and received.head.header("connection") != "close"
        and request.version != "1.0"
        and ("Connection", "close") not in request.headers
        and len(request.body()) <= MAX_BODY_FOR_REUSE
    )


def converse(step: Connection, settle: Callable[[], None]) -> bytes:
    """Sends the pieces, and returns what arrives until the connection ends."""
    data = b""
    try:
        with connect(step.port) as connection:
            # The proxy may close before the last piece, and what it has sent is still wanted.
            with contextlib.suppress(ConnectionError):
                for piece in step.pieces:
                    connection.sendall(piece.encode("latin1"))
                    settle()
            while step.reads and (more := connection.recv(65536)):
                data += more
    except TimeoutError:
        return data + b"(hangs)"
    except ConnectionRefusedError:
        return b"(refused)"
    except ConnectionError:
        return data
    return data
