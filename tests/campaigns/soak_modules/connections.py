"""Clients of the VIP, one per protocol. None of them repeats a request."""

import functools
import select
import socket
import ssl
import struct
from http.client import HTTPResponse
from typing import NamedTuple

import client as quic
from cluster import VIP, Failure, expect

TIMEOUT = 5


@functools.cache
def tls_context(protocol: str) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile="root.crt")
    context.set_alpn_protocols([protocol])
    return context


def connect_tls(protocol: str = "http/1.1") -> ssl.SSLSocket:
    connection = socket.create_connection((VIP, 443), TIMEOUT)
    return tls_context(protocol).wrap_socket(connection, server_hostname="site.test")


class Response(NamedTuple):
    headers: dict[str, str]
    body: bytes


class Connection:
    """A client that connects on demand."""

    stream: socket.socket | None = None

    def close(self) -> None:
        if self.stream:
            self.stream.close()
        self.stream = None

    def read(self, length: int) -> bytes:
        data = b""
        while len(data) < length:
            if not self.stream or not (more := self.stream.recv(length - len(data))):
                raise Failure("the connection closed")
            data += more
        return data


class Http1(Connection):
    def connect(self) -> socket.socket:
        return socket.create_connection((VIP, 80), TIMEOUT)

    def request(
        self, path: str, headers: dict[str, str] | None = None, body: bytes = b"", status: int = 200
    ) -> Response:
        # A server may close an idle connection. A close after this check fails the request.
        if self.stream and select.select([self.stream], [], [], 0)[0]:
            self.close()
        self.stream = self.stream or self.connect()
        fields = {"host": "site.test", **(headers or {}), **({"content-length": str(len(body))} if body else {})}
        lines = [f"{'POST' if body else 'GET'} {path} HTTP/1.1", *map(": ".join, fields.items()), "\r\n"]
        self.stream.sendall("\r\n".join(lines).encode() + body)
        with HTTPResponse(self.stream) as parser:
            parser.begin()
            response = Response({name.lower(): value for name, value in parser.getheaders()}, parser.read())
        if parser.will_close:
            self.close()
        if parser.status != status:
            raise Failure(f"status {parser.status} instead of {status}: {response!r:.400}")
        return response


class Https(Http1):
    def connect(self) -> socket.socket:
        return connect_tls()


class Tcp(Http1):
    def connect(self) -> socket.socket:
        return socket.create_connection((VIP, 81), TIMEOUT)


class WebSocket(Http1):
    def echo(self, message: bytes) -> bytes:
        if not self.stream:
            handshake = {"sec-websocket-key": "A" * 22 + "==", "sec-websocket-version": "13"}
            self.request("/plain/", {"connection": "upgrade", "upgrade": "websocket", **handshake}, status=101)
        assert self.stream
        self.stream.sendall(bytes([0x82, 0x80 | len(message), 0, 0, 0, 0]) + message)
        return self.read(self.read(2)[1])


class Http2(Connection):
    """Writes frames itself, because curl silently repeats a request whose connection was lost."""

    DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
    END_STREAM, ACK, END_HEADERS = 1, 1, 4

    def send(self, kind: int, flags: int, stream_id: int, payload: bytes = b"") -> None:
        assert self.stream
        self.stream.sendall(struct.pack(">IBI", len(payload) << 8 | kind, flags, stream_id) + payload)

    def receive(self) -> bool:
        """Handles one frame, and returns whether it ends the response."""
        first, flags, _ = struct.unpack(">IBI", self.read(9))
        kind, payload = first & 0xFF, self.read(first >> 8)
        if kind in (self.SETTINGS, self.PING) and not flags & self.ACK:
            self.send(kind, self.ACK, 0, payload if kind == self.PING else b"")
        elif kind == self.GOAWAY:
            self.is_draining = True
        elif kind == self.RST_STREAM:
            raise Failure(f"stream reset with code {payload.hex()}")
        elif kind == self.DATA:
            self.body += payload
        return kind in (self.DATA, self.HEADERS) and bool(flags & self.END_STREAM)

    def get(self, path: str) -> bytes:
        while self.stream and not self.is_draining and select.select([self.stream], [], [], 0)[0]:
            self.receive()
        if not self.stream or self.is_draining:
            self.close()
            self.stream, self.next_id, self.is_draining = connect_tls("h2"), 1, False
            self.stream.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
            self.send(self.SETTINGS, 0, 0)
            self.send(self.WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30))
        literals = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in quic.target(path))
        self.send(self.HEADERS, self.END_HEADERS | self.END_STREAM, self.next_id, literals.encode())
        self.next_id += 2
        self.body: bytes = b""
        while not self.receive():
            pass
        return self.body


class Http3(Connection):
    session: quic.Client | None = None

    def close(self) -> None:
        if self.session:
            self.session.close()
        self.session = None

    def get(self, path: str) -> bytes:
        while self.session and select.select([self.session.socket], [], [], 0)[0]:
            self.session.step()
        if self.session and self.session.goaway() is not None:
            self.close()
        self.session = self.session or quic.Client(f"{VIP}:443", verify_mode=ssl.CERT_REQUIRED, cafile="root.crt")
        stream = self.session.open(quic.headers(quic.target(path)), end=True)
        expect(self.session.outcome(stream, TIMEOUT), "200")
        # aioquic delays its acknowledgements, and only runs during a call.
        self.session.step(max_delay=0.005)
        self.session.flush()
        return bytes(self.session.response(stream)[1])


class Udp(Connection):
    def exchange(self, datagram: bytes) -> bytes:
        self.stream = self.stream or socket.socket(type=socket.SOCK_DGRAM)
        self.stream.settimeout(TIMEOUT)
        self.stream.connect((VIP, 53))
        self.stream.send(datagram)
        return self.stream.recv(512)
