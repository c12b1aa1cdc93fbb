"""Syslog servers. They have no threads: the kernel holds the messages until the end of a step."""
import contextlib
import re
import socket

from ..case import HOME

UDP_PORTS = (5140, 5141)
TCP_PORT = 5142


class Syslog:
    def __init__(self) -> None:
        self.listener = socket.create_server((HOME, TCP_PORT))
        self.listener.setblocking(False)
        # The connections, with the start of their next message.
        self.streams: dict[socket.socket, bytes] = {}
        self.udp_sockets = {}
        for port in UDP_PORTS:
            self.udp_sockets[port] = socket.socket(type=socket.SOCK_DGRAM)
            self.udp_sockets[port].bind((HOME, port))

    def __enter__(self) -> "Syslog":
        return self

    def __exit__(self, *_: object) -> None:
        for one in [self.listener, *self.streams, *self.udp_sockets.values()]:
            one.close()

    def take(self) -> dict[str, list[bytes]]:
        """Returns the new messages of each server."""
        with contextlib.suppress(BlockingIOError):
            while True:
                self.streams[self.listener.accept()[0]] = b""

        messages = {f"udp{port}": pending(one) for port, one in self.udp_sockets.items()}
        messages["tcp"] = []
        for stream, start in self.streams.items():
            complete, self.streams[stream] = split(start + b"".join(pending(stream)))
            messages["tcp"] += complete
        return messages


def pending(source: socket.socket) -> list[bytes]:
    pieces = []
    with contextlib.suppress(BlockingIOError, ConnectionError):
        while piece := source.recv(65536, socket.MSG_DONTWAIT):
            pieces.append(piece)
    return pieces


def split(data: bytes) -> tuple[list[bytes], bytes]:
    """Returns the complete messages in either framing of RFC 6587, and the rest. An octet count becomes COUNT."""
    messages = []
    while start := re.match(rb"(\d+) |.*\n", data):
        end = start.end() + int(start[1] or 0)
        if end > len(data):
            break
        messages.append(b"COUNT " + data[start.end():end] if start[1] else data[:end])
        data = data[end:]
    return messages, data
