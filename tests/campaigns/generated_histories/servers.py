"""The HTTP servers behind the proxies, with their agents and their name server."""
import functools
import random
import socket
import tempfile
import threading
import time
from collections import Counter

import pki
from lab import http1, namespaces, sockets
from lab.messages import Message
from name_server import NameServer
from scenario import MACHINES, SERVERS

PIECE_BYTES = 16384
FILE = random.Random(0).randbytes(50 * PIECE_BYTES)  # takes two seconds to send
TLS_HANDSHAKE = b"\x16"


class Servers:
    def __init__(self) -> None:
        self.unhealthy: set[tuple[str, str]] = set()  # a check's path and a server's name
        self.lock = threading.Lock()
        self.arrivals: Counter[str] = Counter()  # by path, like the next two
        self.busy: Counter[str] = Counter()
        self.peak: Counter[str] = Counter()
        with tempfile.NamedTemporaryFile("w", buffering=1) as file:
            file.write(pki.certificate("site.test", "0"))
            self.tls_context = sockets.tls_context(certificate=file.name, is_server=True)

        with namespaces.visiting("servers"):
            self.names = NameServer()
            for number in 1, 2, 3, 4:
                sockets.serve((SERVERS, 8000 + number), functools.partial(self._accept, f"s{number}"))
            for machine, address in MACHINES.items():
                sockets.serve((address, 8001), functools.partial(self._accept, machine))
            agents = {(SERVERS, 8009): b"", (SERVERS, 8010): b"10%", (MACHINES["m1"], 8009): b"20%", (MACHINES["m1"], 8010): b"30%"}
            for agent, weight in agents.items():
                sockets.serve(agent, functools.partial(self._report, weight))

    def _report(self, weight: bytes, connection: socket.socket) -> None:
        """Responds to an agent check with a weight, by default the one that the proxy sends."""
        received = connection.recv(100)
        connection.sendall(b"up %b\n" % (weight or received))

    def _accept(self, name: str, connection: socket.socket) -> None:
        if connection.recv(1, socket.MSG_PEEK) != TLS_HANDSHAKE:
            self._serve(name, connection)
            return
        with self.tls_context.wrap_socket(connection, server_side=True) as stream:
            self._serve(f"{name} over TLS", stream)

    def _serve(self, name: str, connection: socket.socket) -> None:
        source, _ = connection.getpeername()
        via = f"n{source[-1]}"
        with connection.makefile("rb") as reader:
            while True:
                request = http1.read_head(reader)
                path = request.line.split()[1]
                if path == "/echo":
                    connection.sendall(f"HTTP/1.1 101 -\r\nConnection: upgrade\r\nUpgrade: echo\r\nx-via: {via}\r\n\r\n".encode())
                    while data := reader.read1(4096):
                        connection.sendall(data)
                    return

                self._count(path)
                status, fields, body = self._respond(name, path, request)
                head = f"HTTP/1.1 {status} -\r\nContent-Length: {len(body)}\r\nx-via: {via}\r\n{fields}\r\n"
                connection.sendall(head.encode() + body[:PIECE_BYTES])
                for start in range(PIECE_BYTES, len(body), PIECE_BYTES):
                    time.sleep(0.04)
                    connection.sendall(body[start : start + PIECE_BYTES])

    def _count(self, path: str) -> None:
        with self.lock:
            self.arrivals[path] += 1
            self.busy[path] += 1
            self.peak[path] = max(self.peak[path], self.busy[path])
        if path.startswith("/slow"):
            time.sleep(1)
        with self.lock:
            self.busy[path] -= 1

    def _respond(self, name: str, path: str, request: Message) -> tuple[int, str, bytes]:
        if path.startswith("/health"):
            return 503 if (path, name) in self.unhealthy else 200, "", b""
        if path.startswith("/cached"):
            return 200, "Cache-Control: max-age=3600\r\n", f"edition {self.arrivals[path]}".encode()
        if path.startswith("/page") and "sid=" not in (request.header("cookie") or ""):
            return 200, f"Set-Cookie: sid={request.header('x-user')}\r\n", name.encode()
        return 404 if path == "/missing" else 200, "", FILE if path == "/file" else name.encode()
