"""HTTP/1, HTTP/2 and TCP clients."""
import contextlib
import zlib
from collections.abc import Callable

from lab.http1 import Http1
from lab.http2 import DEFAULT_WINDOW, Http2
from lab.messages import Client, Message
from lab.sockets import connect

from .case import HOME, TIMEOUT_SECONDS, Connection, Request

# A proxy that responds before it has read a larger body may close the connection.
MAX_BODY_FOR_REUSE = 1000


def decoded_body(response: Message) -> bytes:
    data = response.body
    coding = response.header("content-encoding")
    if not data or coding not in ("gzip", "deflate"):
        return data
    has_header = coding == "gzip" or data.startswith(b"\x78")
    try:
        return zlib.decompress(data, zlib.MAX_WBITS | 32 if has_header else -zlib.MAX_WBITS)
    except zlib.error:
        return b"cannot be decoded: " + data


class Clients:
    """With `keep_alive`, holds an idle connection for each version of HTTP."""

    def __init__(self, keep_alive: bool) -> None:
        self.keep_alive = keep_alive
        self.idle: dict[str, Client] = {}

    def exchange(self, request: Request) -> Message:
        """Returns the response as far as it has arrived. It can also end as "hangs" or "malformed"."""
        received = Message()
        client = self.idle.pop(request.version, None)
        try:
            if not client:
                connection = connect((HOME, request.port), TIMEOUT_SECONDS, request.source)
                client = Http2(connection, "https", DEFAULT_WINDOW) if request.version == "2" else Http1(connection)
            line = f"{request.method} {request.target} HTTP/{request.version}"
            received = client.send(request.message(line, ("Host", request.host)))
            client.receive()
        except TimeoutError:
            received.end = "hangs"
        except ValueError:
            received.end = "malformed"
        except OSError:
            received.end = "closed"

        if client and self.keep_alive and allows_reuse(request, received):
            self.idle[request.version] = client
        elif client:
            client.close()
        return received

    def close(self) -> None:
        for client in self.idle.values():
            client.close()
        self.idle.clear()


def allows_reuse(request: Request, received: Message) -> bool:
    return (
        received.status == "200"
        and received.is_complete
        and received.header("connection") != "close"
        and request.version != "1.0"
        and ("Connection", "close") not in request.headers
        and len(request.body()) <= MAX_BODY_FOR_REUSE
    )


def converse(step: Connection, settle: Callable[[], None]) -> bytes:
    """Sends the pieces, and returns what arrives until the connection ends."""
    data = b""
    try:
        with connect((HOME, step.port), TIMEOUT_SECONDS, HOME) as connection:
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
