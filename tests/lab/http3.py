"""A blocking HTTP/3 client (RFC 9114) on aioquic's QUIC. It reports a peer's messages unchanged."""
import contextlib
import socket
import ssl
import time
from collections import defaultdict

import pylsqpack
from aioquic.buffer import Buffer, BufferReadError
from aioquic.h3.connection import ErrorCode, FrameType, encode_frame
from aioquic.quic import events
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection

from .messages import Client, Message

CONTROL_STREAM_TYPE = b"\0"
SERVER_CONTROL_STREAM = 3
PING_SECONDS = 0.5  # A client that waits must send packets, because a stateless reset is only ever a reply.


class Http3(Client):
    def __init__(self, datagrams: socket.socket, server_name: str, ca_file: str | None = None) -> None:
        """Completes the handshake on a connected UDP socket. Only a `ca_file` makes it verify the peer."""
        super().__init__(datagrams)
        self.peer = datagrams.getpeername()
        self.is_established = False
        # The bytes of each stream that do not yet form a frame.
        self.unparsed: dict[int, bytes] = defaultdict(bytes)
        self.has_control_stream = False

        mode = ssl.CERT_REQUIRED if ca_file else ssl.CERT_NONE
        configuration = QuicConfiguration(alpn_protocols=["h3"], server_name=server_name, verify_mode=mode, cafile=ca_file)
        self.quic = QuicConnection(configuration=configuration)
        self.quic.connect(self.peer, time.monotonic())
        self.receive()

        stream = self.quic.get_next_available_stream_id(is_unidirectional=True)
        self.quic.send_stream_data(stream, CONTROL_STREAM_TYPE + encode_frame(FrameType.SETTINGS, b""))
        self.flush()

    def send(self, request: Message) -> Message:
        stream = self.quic.get_next_available_stream_id()
        _, block = pylsqpack.Encoder().encode(stream, request.request_fields("https"))
        data = encode_frame(FrameType.HEADERS, block)
        if request.body:
            data += encode_frame(FrameType.DATA, request.body)
        self.quic.send_stream_data(stream, data, end_stream=True)
        self.pending[stream] = Message()
        return self.pending[stream]

    def receive(self) -> None:
        """Waits for the handshake and the pending responses. Only data on a stream postpones the timeout."""
        self.progress_time = pinged = time.monotonic()
        while self.pending or not self.is_established:
            now = time.monotonic()
            if now > self.progress_time + (self.socket.gettimeout() or float("inf")):
                raise TimeoutError
            if now >= max(pinged, self.progress_time) + PING_SECONDS:
                self.quic.send_ping(0)
                pinged = now
            self.step(max(pinged, self.progress_time) + PING_SECONDS - now)

    def step(self, seconds: float = PING_SECONDS) -> None:
        self.flush()
        timer = self.quic.get_timer() or float("inf")
        if self.is_readable(min(seconds, timer - time.monotonic())):
            self.quic.receive_datagram(self.socket.recv(65535), self.peer, time.monotonic())
        if timer <= time.monotonic():
            self.quic.handle_timer(time.monotonic())
        while event := self.quic.next_event():
            self._handle(event)

        if self.quic._close_event:  # the library reports a close only after its draining period
            self.is_closing = True
            if self.pending or not self.is_established:
                raise ConnectionResetError(self.quic._close_event)

    def flush(self) -> None:
        for datagram, _ in self.quic.datagrams_to_send(time.monotonic()):
            self.socket.send(datagram)

    def close(self) -> None:
        self.quic.close(ErrorCode.H3_NO_ERROR)
        with contextlib.suppress(OSError):
            self.flush()
        super().close()

    def _handle(self, event: events.QuicEvent) -> None:
        if isinstance(event, events.HandshakeCompleted):
            self.is_established = True
        elif isinstance(event, events.StreamReset):
            is_declined = event.error_code == ErrorCode.H3_REQUEST_REJECTED
            self._end_stream(event.stream_id, f"reset {event.error_code}", is_declined)
        elif isinstance(event, events.StreamDataReceived) and event.stream_id in (SERVER_CONTROL_STREAM, *self.pending):
            self.progress_time = time.monotonic()
            data = event.data
            if event.stream_id == SERVER_CONTROL_STREAM and not self.has_control_stream:
                self.has_control_stream = True
                data = data.removeprefix(CONTROL_STREAM_TYPE)
            self._parse(event.stream_id, data)
            if event.end_stream:
                self._end_stream(event.stream_id, "closed" if self.unparsed.pop(event.stream_id) else "complete")

    def _parse(self, stream: int, data: bytes) -> None:
        data = self.unparsed[stream] = self.unparsed[stream] + data
        buffer = Buffer(data=data)
        with contextlib.suppress(BufferReadError):
            while True:
                kind = buffer.pull_uint_var()
                payload = buffer.pull_bytes(buffer.pull_uint_var())
                self.unparsed[stream] = data[buffer.tell():]
                if kind == FrameType.GOAWAY:
                    self._go_away(Buffer(data=payload).pull_uint_var())
                elif kind == FrameType.HEADERS:
                    self.pending[stream].add_fields(pylsqpack.Decoder(0, 0).feed_header(stream, payload)[1])
                elif kind == FrameType.DATA:
                    self.pending[stream].body += payload
