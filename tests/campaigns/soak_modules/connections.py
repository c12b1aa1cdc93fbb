"""Clients of the VIP, one per protocol. None of them repeats a request."""

import socket
import ssl
from typing import NamedTuple

from cluster import VIP, Failure
from lab import http1, http2, http3, messages, sockets

TIMEOUT = 5


def connect_tls(protocol: str = "http/1.1") -> ssl.SSLSocket:
    context = sockets.shared_tls_context(protocol, ca_file="root.crt")
    return context.wrap_socket(sockets.connect((VIP, 443), TIMEOUT), server_hostname=messages.HOST)


class Response(NamedTuple):
    headers: dict[str, str]
    body: bytes


class Connection:
    """A client that connects on demand."""

    client: messages.Client | None = None

    def connect(self) -> messages.Client:
        raise NotImplementedError

    def close(self) -> None:
        if self.client:
            self.client.close()
        self.client = None

    def request(
        self, path: str, headers: dict[str, str] | None = None, body: bytes = b"", status: int = 200
    ) -> Response:
        # A server may close an idle connection. A close after this check fails the request.
        if self.client and not self.client.is_reusable():
            self.close()
        self.client = self.client or self.connect()
        response = self.client.exchange(messages.request(path, "POST" if body else "GET", (headers or {}).items(), body))
        if response.status != str(status):
            raise Failure(f"status {response.status} instead of {status}: {response!r:.400}")
        return Response({name.lower(): value for name, value in response.headers}, response.body)


class Http1(Connection):
    def connect(self) -> messages.Client:
        return http1.Http1(sockets.connect((VIP, 80), TIMEOUT))


class Https(Connection):
    def connect(self) -> messages.Client:
        return http1.Http1(connect_tls())


class Tcp(Connection):
    def connect(self) -> messages.Client:
        return http1.Http1(sockets.connect((VIP, 81), TIMEOUT))


class WebSocket(Http1):
    def echo(self, message: bytes) -> bytes:
        if not self.client:
            handshake = {"sec-websocket-key": "A" * 22 + "==", "sec-websocket-version": "13"}
            self.request("/plain/", {"connection": "upgrade", "upgrade": "websocket", **handshake}, status=101)
        stream = self.client.socket
        stream.sendall(bytes([0x82, 0x80 | len(message), 0, 0, 0, 0]) + message)
        return sockets.read_exactly(stream, sockets.read_exactly(stream, 2)[1])


class Http2(Connection):
    def connect(self) -> messages.Client:
        return http2.Http2(connect_tls("h2"), "https")


class Http3(Connection):
    def connect(self) -> messages.Client:
        return http3.Http3(sockets.connect_udp((VIP, 443), TIMEOUT), messages.HOST, "root.crt")

    def acknowledge(self) -> None:
        """aioquic delays its acknowledgements, and only runs during a call."""
        self.client.step(0.005)
        self.client.flush()


class Udp:
    stream: socket.socket | None = None

    def close(self) -> None:
        if self.stream:
            self.stream.close()
        self.stream = None

    def exchange(self, datagram: bytes) -> bytes:
        self.stream = self.stream or sockets.connect_udp((VIP, 53), TIMEOUT)
        self.stream.send(datagram)
        return self.stream.recv(512)
