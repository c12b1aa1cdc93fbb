"""HTTP/1 messages on a pipe. TCP sessions and WebSockets carry the same messages, as mere bytes."""
import sys
from collections.abc import AsyncIterator

from .wire import Pipe

# The fields of a message, with the pseudo-headers of HTTP/2.
Head = dict[str, str]


class Http1:
    def __init__(self, pipe: Pipe) -> None:
        self.pipe = pipe
        self.sends_chunks = False
        self.has_begun_head = False

    async def begin_head(self, head: Head) -> None:
        """Sends a part of the head, so that its sender can pause before `send_head`."""
        await self.pipe.write(first_line(head).encode())
        self.has_begun_head = True

    async def send_head(self, head: Head) -> None:
        lines = ["" if self.has_begun_head else first_line(head)]
        if ":path" in head:
            lines.append("host: a")
        lines += [f"{name}: {value}" for name, value in head.items() if not name.startswith(":")]
        self.sends_chunks = "transfer-encoding" in head
        await self.pipe.write("\r\n".join(lines).encode() + b"\r\n\r\n")

    async def send_data(self, data: bytes, is_last: bool) -> None:
        if self.sends_chunks:
            data = b"%x\r\n%b\r\n" % (len(data), data)
            if is_last:
                data += b"0\r\n\r\n"
        await self.pipe.write(data)

    async def read_head(self) -> Head:
        text = await self.pipe.read_until(b"\r\n\r\n")
        line, *fields = text.split("\r\n")
        head = {":status" if line.startswith("HTTP/") else ":path": line.split()[1]}
        for field in fields:
            name, _, value = field.partition(": ")
            head[name.lower()] = value
        return head

    def read_body(self, head: Head) -> AsyncIterator[bytes]:
        if "transfer-encoding" in head:
            return self._read_chunks()
        default_length = sys.maxsize if ":status" in head else 0
        return self._read_bytes(int(head.get("content-length", default_length)))

    async def _read_chunks(self) -> AsyncIterator[bytes]:
        size = None
        while size != 0:
            size = int(await self.pipe.read_until(b"\r\n"), 16)
            async for piece in self._read_bytes(size):
                yield piece
            if await self.pipe.read_until(b"\r\n"):
                raise ValueError("bytes behind a chunk")

    async def _read_bytes(self, count: int) -> AsyncIterator[bytes]:
        while count:
            piece = await self.pipe.read(count)
            count -= len(piece)
            yield piece


def first_line(head: Head) -> str:
    if ":status" in head:
        return f"HTTP/1.1 {head[':status']} X"
    return f"{head[':method']} {head[':path']} HTTP/1.1"
