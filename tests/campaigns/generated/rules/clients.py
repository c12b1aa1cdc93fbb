"""HTTP/1 and HTTP/2 clients. Each request leaves in one write, so that rules see its body at a defined time."""
import socket
import ssl

import hpack

from .case import TLS_PORT, Exchange
from .message import Message, filler, read_message

TIMEOUT_SECONDS = 10
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA = 0
HEADERS = 1
RST_STREAM = 3
SETTINGS = 4
GOAWAY = 7
WINDOW_UPDATE = 8
END_STREAM = ACK = 1
END_HEADERS = 4
INITIAL_WINDOW_SIZE = b"\0\4"
WINDOW = (1 << 24).to_bytes(4)

CONTEXT = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
CONTEXT.check_hostname = False
CONTEXT.verify_mode = ssl.CERT_NONE


def server_name(exchange: Exchange) -> str:
    return exchange.host.partition(":")[0].lower()


def request_body(exchange: Exchange) -> bytes | None:
    return filler(exchange.upload) if exchange.method in ("POST", "PUT") else None


def encode_http1(exchange: Exchange) -> bytes:
    version = exchange.client.version
    line = f"{exchange.method} {exchange.target} HTTP/{version}"
    request = Message(line, (("Host", exchange.host), *exchange.headers), request_body(exchange))
    return request.encode(chunked=exchange.chunked and version == "1.1")


def request_fields(exchange: Exchange) -> list[tuple[bytes, bytes]]:
    """Returns the head of a request in HTTP/2 or HTTP/3."""
    fields = [
        (":method", exchange.method),
        (":scheme", "https" if exchange.client.port == TLS_PORT else "http"),
        (":authority", exchange.host),
        (":path", exchange.target),
    ]
    fields += [(name.lower(), value) for name, value in exchange.headers if name != "Connection"]
    if request_body(exchange) is not None and not exchange.chunked:
        fields.append(("content-length", str(exchange.upload)))
    return [(name.encode(), value.strip().encode("latin1")) for name, value in fields]


def response_head(fields: list[tuple[bytes, bytes]]) -> Message:
    (_, status), *headers = [(str(name, "latin1"), str(value, "latin1")) for name, value in fields]
    return Message(f"HTTP/2.0 {status}", tuple(headers))


class Connection:
    def __init__(self, first: Exchange) -> None:
        client = first.client
        self.socket = socket.create_connection(("127.0.0.1", client.port), TIMEOUT_SECONDS, (client.source, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if client.port == TLS_PORT:
            CONTEXT.set_alpn_protocols(["h2" if client.version == "2" else "http/1.1"])
            self.socket = CONTEXT.wrap_socket(self.socket, server_hostname=server_name(first))
        self.stream = self.socket.makefile("rb")
        self.is_reusable = True

    def close(self) -> None:
        self.stream.close()
        self.socket.close()


class Http1(Connection):
    def request(self, exchange: Exchange) -> list[Message]:
        """Returns the interim responses and the final one."""
        version = exchange.client.version
        self.socket.sendall(encode_http1(exchange))

        responses = []
        while not responses or responses[-1].status.startswith("1"):
            responses.append(read_message(self.stream, head_only=exchange.method == "HEAD"))

        final = responses[-1]
        if version == "1.0" or final.line.startswith("HTTP/1.0"):
            self.is_reusable = final.header("connection") == "keep-alive"
        else:
            self.is_reusable = final.header("connection") != "close"
        return responses


def frame(kind: int, flags: int, stream_id: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream_id.to_bytes(4) + payload


class Http2(Connection):
    def __init__(self, first: Exchange) -> None:
        super().__init__(first)
        self.decoder = hpack.Decoder()
        self.stream_id = -1
        self.unsent = PREFACE + frame(SETTINGS, 0, 0, INITIAL_WINDOW_SIZE + WINDOW) + frame(WINDOW_UPDATE, 0, 0, WINDOW)

    def request(self, exchange: Exchange) -> list[Message]:
        self.stream_id += 2
        block = hpack.Encoder().encode(request_fields(exchange), huffman=False)
        if body := request_body(exchange):
            self.unsent += frame(HEADERS, END_HEADERS, self.stream_id, block)
            self.unsent += frame(DATA, END_STREAM, self.stream_id, body)
        else:
            self.unsent += frame(HEADERS, END_HEADERS | END_STREAM, self.stream_id, block)
        self.socket.sendall(self.unsent)
        self.unsent = b""
        return self._receive()

    def _receive(self) -> list[Message]:
        responses = []
        while len(head := self.stream.read(9)) == 9 and not head.startswith(b"HTTP/"):
            payload = self.stream.read(int.from_bytes(head[:3]))
            kind, flags = head[3:5]
            if kind == GOAWAY:
                self.is_reusable = False
            elif kind == SETTINGS and not flags & ACK:
                self.unsent += frame(SETTINGS, ACK, 0)
            if int.from_bytes(head[5:]) != self.stream_id:
                continue

            if kind == HEADERS:
                responses.append(response_head(self.decoder.decode(payload, raw=True)))
            elif kind == DATA:
                if not responses:
                    return [Message("HTTP/2.0 ??? without a head", (), payload)]
                responses[-1].body += payload
            elif kind == RST_STREAM:
                break
            if kind in (HEADERS, DATA) and flags & END_STREAM:
                return responses
        raise EOFError
