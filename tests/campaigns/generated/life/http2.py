"""HTTP/2 connections and streams, for clients and servers."""
import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, suppress

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.exceptions import ProtocolError

from .http1 import Head
from .wire import Ended, Pipe, Wire

PREFACE_SIZE = 24
FRAME_HEADER_SIZE = 9
MAX_FRAME_SIZE = 16384
GOAWAY = 7


class Http2:
    def __init__(self, wire: Wire, accept: Callable[["Stream"], object] | None = None) -> None:
        """A server passes `accept`, which receives each new stream."""
        self.wire = wire
        self.accept = accept
        self.streams: dict[int, Stream] = {}
        self.frame_received = asyncio.Event()
        self.has_goaway = False
        self.codec = H2Connection(H2Configuration(client_side=accept is None, header_encoding="latin1"))
        with self.sending() as codec:
            codec.initiate_connection()
            codec.increment_flow_control_window(1 << 30)

    @contextmanager
    def sending(self) -> Iterator[H2Connection]:
        """Sends the frames that the block produces."""
        try:
            yield self.codec
        except (ProtocolError, KeyError):
            raise Ended("unwritable") from None
        self.wire.send(self.codec.data_to_send())

    def open(self) -> "Stream":
        return Stream(self, max(self.streams, default=-1) + 2)

    async def run(self) -> None:
        with suppress(Ended, ProtocolError):
            if self.accept:
                self.codec.receive_data(await self.wire.read_exactly(PREFACE_SIZE))
            while not self.has_goaway or self._has_open_streams():
                await self._receive_frame()
            self.wire.act("close")
            self.wire.end = "goaway"

        for stream in self.streams.values():
            stream.finish(self.wire.end or "invalid-h2")

    def _has_open_streams(self) -> bool:
        return any(not stream.end and number in self.codec.streams for number, stream in self.streams.items())

    async def _receive_frame(self) -> None:
        await self.wire.wait(lambda: len(self.wire.buffer) >= FRAME_HEADER_SIZE)
        frame = await self.wire.read_exactly(FRAME_HEADER_SIZE + int.from_bytes(self.wire.buffer[:3]))
        if frame[3] == GOAWAY:
            self.has_goaway = True
            return  # The codec would end the running streams.

        for event in self.codec.receive_data(frame):
            if isinstance(event, events.RequestReceived):
                self.accept(Stream(self, event.stream_id))
            if stream := self.streams.get(getattr(event, "stream_id", 0)):
                stream.on_event(event)
        self.wire.send(self.codec.data_to_send())
        self.frame_received.set()


class Stream(Pipe):
    """Carries one exchange, with the methods of `Http1`, or is the pipe of a WebSocket."""

    def __init__(self, connection: Http2, number: int) -> None:
        super().__init__()
        self.connection = connection
        self.number = number
        self.pipe = self
        self.heads: list[Head] = []
        self.was_reset = False
        connection.streams[number] = self

    def on_event(self, event: events.Event) -> None:
        if isinstance(event, events.DataReceived):
            self.buffer += event.data
        elif isinstance(event, events.StreamEnded):
            self.finish("end-stream")
        elif isinstance(event, events.StreamReset):
            self.was_reset = True
            self.finish(f"rst-stream-{int(event.error_code)}")
        elif hasattr(event, "headers"):
            self.heads.append(dict(event.headers))
        self.changed.set()

    async def begin_head(self, head: Head) -> None:
        """Sends nothing, because a pause within a frame would stop the other streams."""

    async def send_head(self, head: Head) -> None:
        fields = {name: value for name, value in head.items() if name not in ("connection", "transfer-encoding")}
        if ":path" in head:
            fields |= {":scheme": "https", ":authority": "a"}
        with self.connection.sending() as codec:
            codec.send_headers(self.number, sorted(fields.items()), end_stream=head.get(":method") == "GET")

    async def send_data(self, data: bytes, is_last: bool) -> None:
        while data:
            size = min(MAX_FRAME_SIZE, await self._wait_for_window())
            with self.connection.sending() as codec:
                codec.send_data(self.number, data[:size], end_stream=is_last and len(data) <= size)
            data = data[size:]
            await self.connection.wire.flushed.wait()

    async def _wait_for_window(self) -> int:
        while self.connection.wire.is_writable and not self.was_reset:
            with self.connection.sending() as codec:
                window = codec.local_flow_control_window(self.number)
            if window > 0:
                return window
            self.connection.frame_received.clear()
            await self.connection.frame_received.wait()
        raise Ended("unwritable")

    async def write(self, data: bytes) -> None:
        await self.send_data(data, is_last=False)

    async def read_head(self) -> Head:
        await self.wait(lambda: self.heads)
        return self.heads.pop(0)

    async def read_body(self, head: Head) -> AsyncIterator[bytes]:
        try:
            while True:
                yield await self.read()
        except Ended:
            if self.end != "end-stream":
                raise

    def on_consumed(self, count: int) -> None:
        if not self.end:
            with suppress(Ended), self.connection.sending() as codec:
                codec.increment_flow_control_window(count, self.number)

    def act(self, action: str) -> None:
        """`cancel` resets the stream. Other actions apply to its connection."""
        if action != "cancel":
            self.connection.wire.act(action)
            return
        self.finish("self")
        with suppress(Ended), self.connection.sending() as codec:
            codec.reset_stream(self.number, ErrorCodes.CANCEL)
