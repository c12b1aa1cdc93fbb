"""Servers and agents that hold each connection until a step answers it, so that no result depends on time."""
import contextlib
import socket

from .stage import FRONTEND, Backend, Loop, owner, receive

AGENT_PORTS = (7070, 7071)
HTTP_PORTS = (8080, 8081)


def response(status: int) -> str:
    return f"HTTP/1.1 {status} Reason\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"


class Peer:
    """A connection with the proxy, and what it has received."""

    def __init__(self, loop: Loop, connection: socket.socket) -> None:
        self.loop = loop
        self.connection = connection
        self.host, self.port = connection.getsockname()
        self.received = ""
        self.is_open = True
        self.is_answered = False
        loop.watch(connection, self._read)

    def _read(self) -> None:
        data = receive(self.connection)
        self.received += data.decode("latin1")
        if not data:
            self.is_open = False
            self.loop.close(self.connection)

    def kind(self) -> str | None:
        if self.port in AGENT_PORTS:
            return "agent"
        if not self.received:
            return None
        return "check" if self.received.startswith("GET /check") else "request"

    def answer(self, text: str) -> None:
        self.is_answered = True
        with contextlib.suppress(OSError):
            self.connection.sendall(text.encode(), socket.MSG_MORE)
            self.connection.shutdown(socket.SHUT_WR)


class Mocks:
    """The connections of a batch, by backend."""

    def __init__(self, loop: Loop, backends: list[Backend]) -> None:
        self.loop = loop
        self.peers: dict[str, list[tuple[str, Peer]]] = {backend.name: [] for backend in backends}
        for port in AGENT_PORTS + HTTP_PORTS:
            loop.listen(port, self._accept)

    def _accept(self, connection: socket.socket) -> None:
        backend, server = owner(connection)
        self.peers[backend].append((server, Peer(self.loop, connection)))

    def waiting(self, backend: str, kind: str, server: str | None = None) -> Peer | None:
        """Returns a connection that awaits its answer."""
        for name, peer in self.peers[backend]:
            if peer.is_open and not peer.is_answered and server in (name, None) and peer.kind() == kind:
                return peer
        return None

    def send_request(self, backend: str, step: dict) -> Peer:
        connection = socket.socket()
        connection.connect(FRONTEND)
        lines = [f"GET {step['target']} HTTP/1.1", f"host: {step['host']}", f"x-source: {step['source']}",
                 f"x-backend: {backend}", "connection: close", "", ""]
        connection.sendall("\r\n".join(lines).encode())
        return Peer(self.loop, connection)
