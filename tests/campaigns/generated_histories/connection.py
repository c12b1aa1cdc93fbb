"""A client's connection in any version of HTTP, which notes the processes that serve it."""
import random
import time
from dataclasses import dataclass
from typing import Self

from lab import messages
from lab.http3 import Http3
from lab.messages import Client, Message
from lab.sockets import read_exactly

TIMEOUT_SECONDS = 7
# Like a browser, a client does not rely on a QUIC connection that is close to the default idle timeout.
MAX_QUIC_IDLE_SECONDS = 20


def symptom(error: Exception) -> str:
    if isinstance(error, TimeoutError):
        return "hangs"
    return "refused" if isinstance(error, ConnectionRefusedError) else "ended"


@dataclass(frozen=True)
class Sighting:
    """A response's origin, and the time from its request to its head."""

    began: float
    ended: float
    process: str  # NODE/PID, or in `mode tcp` only the node


class Connection:
    def __init__(self, client: Client, sightings: list[Sighting]) -> None:
        self.client = client
        self.sightings = sightings
        self.address: str = client.socket.getpeername()[0]
        self.opened = self.used = time.monotonic()
        self.node: str | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.client.close()

    def is_reusable(self) -> bool:
        is_stale = isinstance(self.client, Http3) and time.monotonic() >= self.used + MAX_QUIC_IDLE_SECONDS
        return self.client.is_reusable() and not is_stale

    def request(self, path: str, method: str = "GET", headers: messages.Headers = ()) -> Message:
        [response] = self._exchange([messages.request(path, method, headers)])
        return messages.complete(response)

    def burst(self, path: str, count: int) -> list[Message]:
        """Sends requests at once, and returns the responses to those that the proxy has not declined."""
        responses = self._exchange([messages.request(path)] * count)
        return [messages.complete(response) for response in responses if not response.is_declined]

    def upgrade(self) -> None:
        """Turns the connection into an echo session."""
        if self.request("/echo", headers=[("Connection", "upgrade"), ("Upgrade", "echo")]).status != "101":
            raise ConnectionResetError

    def echo(self) -> str:
        sent = random.randbytes(200)
        self.client.socket.sendall(sent)
        return "ok" if read_exactly(self.client.socket, len(sent)) == sent else "wrong bytes"

    def _exchange(self, requests: list[Message]) -> list[Message]:
        self.used = time.monotonic()
        responses = [self.client.send(request) for request in requests]
        try:
            self.client.receive()
        finally:
            for response in sorted(responses, key=lambda response: response.head_time):
                if process := response.header("x-process") or response.header("x-via"):
                    self.node = process.split("/")[0]
                    self.sightings.append(Sighting(self.used, response.head_time, process))
        return responses
