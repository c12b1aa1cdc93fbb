"""TCP and TLS connections, and servers with a thread for each connection."""
import contextlib
import functools
import socket
import ssl
import threading
from collections.abc import Callable
from pathlib import Path

Address = tuple[str, int]


def without_delay(connection: socket.socket) -> socket.socket:
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def connect(address: Address, timeout: float, source: str = "") -> socket.socket:
    return without_delay(socket.create_connection(address, timeout, (source, 0) if source else None))


def connect_udp(address: Address, timeout: float, source: str = "") -> socket.socket:
    datagrams = socket.socket(type=socket.SOCK_DGRAM)
    datagrams.settimeout(timeout)
    datagrams.bind((source, 0))
    datagrams.connect(address)
    return datagrams


def exchange(address: str | Path | Address, request: bytes, timeout: float) -> bytes:
    """Sends a request to a Unix or TCP socket, and returns what arrives until the connection ends."""
    with socket.socket(socket.AF_INET if isinstance(address, tuple) else socket.AF_UNIX) as connection:
        connection.settimeout(timeout)
        connection.connect(address if isinstance(address, tuple) else str(address))
        connection.sendall(request)
        with connection.makefile("rb") as response:
            return response.read()


def read_exactly(connection: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size:
        if not (piece := connection.recv(size - len(data))):
            raise ConnectionResetError("the connection has closed")
        data += piece
    return data


def tls_context(*alpn: str, ca_file: str | None = None, certificate: str | None = None, is_server: bool = False) -> ssl.SSLContext:
    """Returns a new context, which verifies its peer only with a `ca_file`. `certificate` is a file with its key."""
    if ca_file:
        context = ssl.create_default_context(cafile=ca_file)
    else:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if certificate:
        context.load_cert_chain(certificate)
    if alpn:
        context.set_alpn_protocols(alpn)
    return context


# For callers that do not change the context, and whose files do not change.
shared_tls_context = functools.cache(tls_context)


@functools.cache
def client_hello(server_name: str) -> bytes:
    """Returns a record with a ClientHello. Its length depends only on the name."""
    sent = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        tls_context("h2", "http/1.1").wrap_bio(ssl.MemoryBIO(), sent, server_hostname=server_name).do_handshake()
    return sent.read()


def serve(address: Address, handler: Callable[[socket.socket], object]) -> Address:
    """Passes each connection to `handler` and then closes it, until the process ends. Returns the bound address."""
    listener = socket.create_server(address, backlog=4096)

    def handle(connection: socket.socket) -> None:
        with connection, contextlib.suppress(OSError):
            handler(without_delay(connection))

    def accept() -> None:
        while True:
            threading.Thread(target=handle, args=listener.accept()[:1], daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    bound: Address = listener.getsockname()
    return bound
