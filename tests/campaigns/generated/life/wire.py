"""TCP and TLS for peers that choose how they end, and record how the other side did."""
import asyncio
import socket
import ssl
import struct
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress

from lab.sockets import shared_tls_context, without_delay

from .clock import now
from .config import CERTIFICATE

READ_SIZE = 32768
MIN_DIRECT_WRITE = 4096


class Ended(Exception):
    """Nothing more can be read or written. The message is the reason."""


class Pipe(ABC):
    """Received bytes, followed by the way in which they ended."""

    def __init__(self) -> None:
        self.buffer = bytearray()
        self.end = ""
        self.ended_at = 0.0
        self.changed = asyncio.Event()

    def finish(self, how: str) -> None:
        if not self.end:
            self.end = how
            self.ended_at = now()
        self.changed.set()

    async def wait(self, is_ready: Callable[[], object]) -> None:
        while not is_ready():
            if self.end:
                raise Ended(self.end)
            self.changed.clear()
            await self.changed.wait()

    async def read(self, limit: int = READ_SIZE) -> bytes:
        await self.wait(lambda: self.buffer)
        data = bytes(self.buffer[:limit])
        del self.buffer[:limit]
        self.on_consumed(len(data))
        return data

    async def read_exactly(self, size: int) -> bytes:
        await self.wait(lambda: len(self.buffer) >= size)
        return await self.read(size)

    async def read_until(self, mark: bytes) -> str:
        await self.wait(lambda: mark in self.buffer)
        data = await self.read(self.buffer.index(mark) + len(mark))
        return data.decode("latin1").strip()

    @abstractmethod
    def on_consumed(self, count: int) -> None:
        """Lets the other side send more."""

    @abstractmethod
    async def write(self, data: bytes) -> None:
        """Sends the data, and waits while the other side has no room for more."""

    @abstractmethod
    def act(self, action: str) -> None:
        """Ends the pipe: `shut` half-closes, `close` is orderly, `die` omits close_notify, and the others reset."""


class Wire(Pipe):
    """A socket. It ends with `fin`, `reset`, `bare-fin` (TLS without close_notify) or `self`."""

    def __init__(self, sock: socket.socket) -> None:
        super().__init__()
        sock.setblocking(False)
        self.sock = without_delay(sock)
        self.fd = sock.fileno()
        self.loop = asyncio.get_running_loop()

        self.tls: ssl.SSLObject | None = None
        self.incoming = ssl.MemoryBIO()
        self.outgoing = ssl.MemoryBIO()

        self.unsent = bytearray()
        self.flushed = asyncio.Event()
        self.flushed.set()
        self.is_writable = True
        self.is_reading = False
        # The kernel reports a reset only once, possibly to a write.
        self.was_reset = False
        self._update_reader()

    async def secure(self, transport: str | None, is_server: bool) -> None:
        """Performs the TLS handshake, if `transport` has one."""
        if transport not in ("tls", "h2"):
            return
        context = shared_tls_context("h2" if transport == "h2" else "http/1.1", certificate=CERTIFICATE, is_server=is_server)
        self.tls = context.wrap_bio(self.incoming, self.outgoing, is_server)
        received = bytes(self.buffer)
        self.buffer.clear()
        self._decrypt(received)
        await self.wait(self.tls.version)

    def on_consumed(self, count: int) -> None:
        self._update_reader()

    def _update_reader(self) -> None:
        should_read = not self.end and len(self.buffer) < READ_SIZE
        if should_read and not self.is_reading:
            self.loop.add_reader(self.fd, self._receive)
        elif self.is_reading and not should_read:
            self.loop.remove_reader(self.fd)
        self.is_reading = should_read

    def _receive(self) -> None:
        self._update_reader()
        if not self.is_reading:
            return
        try:
            data = self.sock.recv(2 * READ_SIZE)
        except ConnectionError:
            data = b""
            self.was_reset = True

        if data and self.tls:
            self._decrypt(data)
        elif data:
            self.buffer += data
        elif self.was_reset:
            self.finish("reset")
        else:
            self.finish("bare-fin" if self.tls else "fin")
        self.changed.set()

    def _decrypt(self, data: bytes) -> None:
        self.incoming.write(data)
        with suppress(ssl.SSLError):
            with suppress(ssl.SSLZeroReturnError):
                while piece := self.tls.read(READ_SIZE):
                    self.buffer += piece
            self.finish("fin")
        self._flush()

    async def write(self, data: bytes) -> None:
        self.send(data)
        await self.flushed.wait()
        if not self.is_writable:
            raise Ended("unwritable")

    def send(self, data: bytes) -> None:
        if not data or not self.is_writable:
            return
        if self.tls:
            self.tls.write(data)
        else:
            self.unsent += data

        # Small writes share a packet. Otherwise it would be chance whether the proxy reads them together.
        if len(data) < MIN_DIRECT_WRITE:
            self.loop.call_soon(self._flush)
        else:
            self._flush()

    def _flush(self) -> None:
        self.unsent += self.outgoing.read()
        try:
            while self.unsent and self.is_writable:
                count = self.sock.send(self.unsent)
                del self.unsent[:count]
        except BlockingIOError:
            self.flushed.clear()
            self.loop.add_writer(self.fd, self._flush)
            return
        except OSError as error:
            self.is_writable = False
            self.was_reset = isinstance(error, ConnectionResetError)

        if not self.flushed.is_set():
            self.loop.remove_writer(self.fd)
            self.flushed.set()

    def act(self, action: str) -> None:
        if self.tls and action in ("shut", "close"):
            with suppress(ssl.SSLError):
                self.tls.unwrap()
        self._flush()
        self.is_writable = False
        self._flush()

        with suppress(OSError):
            if action == "shut":
                self.sock.shutdown(socket.SHUT_WR)
                return
            self.finish("self")
            self._update_reader()
            if action not in ("close", "die"):
                self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.sock.close()
