"""A client's connection over HTTP/3."""
import contextlib
import socket
import ssl
import time

from aioquic.buffer import Buffer
from aioquic.h3.connection import ErrorCode, FrameType, H3Connection
from aioquic.h3.events import DataReceived, HeadersReceived
from aioquic.quic import events
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection

from connection import TIMEOUT_SECONDS, Connection, Response, Sighting, request_fields

SERVER_CONTROL_STREAM = 3
PING_SECONDS = 0.5  # A client that waits must send packets, because a stateless reset is only ever a reply.


class Http3(Connection):
    def __init__(self, datagrams: socket.socket, sightings: list[Sighting]) -> None:
        super().__init__(datagrams, sightings)
        self.peer = datagrams.getpeername()
        self.quic = QuicConnection(configuration=QuicConfiguration(alpn_protocols=["h3"], server_name="site.test", verify_mode=ssl.CERT_NONE))
        self.quic.connect(self.peer, time.monotonic())
        self.codec = H3Connection(self.quic)
        self.control = b""
        self.is_established = False
        self.pending: set[int] = set()
        self.responses: dict[int, Response] = {}
        while not self.is_established:
            self._advance()

    def close(self) -> None:
        self.quic.close(ErrorCode.H3_NO_ERROR)
        with contextlib.suppress(OSError):
            self._flush()
        super().close()

    def is_reusable(self) -> bool:
        try:
            while self.is_readable():
                self._advance()
        except OSError:
            return False
        # Like a browser, the client does not rely on a connection that is close to the default idle timeout.
        return not self.is_closing and time.monotonic() < self.used + 20

    def request(self, path: str) -> Response:
        if not (responses := self.burst(path, 1)):
            raise ConnectionAbortedError
        return responses[0]

    def burst(self, path: str, count: int) -> list[Response]:
        """Sends requests at once, and returns the responses to those that the proxy has not declined."""
        self.used = time.monotonic()
        self.responses = {}
        for _ in range(count):
            self.pending.add(stream := self.quic.get_next_available_stream_id())
            self.codec.send_headers(stream, request_fields(b"https", path), end_stream=True)
        while self.pending:
            self._advance()
        return list(self.responses.values())

    def _advance(self) -> None:
        """Waits for a datagram, and handles it."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        ping = time.monotonic() + PING_SECONDS
        self._flush()
        while not self.is_readable(min(self.quic.get_timer() or ping, ping) - time.monotonic()):
            if time.monotonic() >= deadline:
                raise TimeoutError
            if time.monotonic() >= ping:
                self.quic.send_ping(0)
                ping += PING_SECONDS
            self.quic.handle_timer(time.monotonic())
            self._handle_events()
            self._flush()
        self.quic.receive_datagram(self.socket.recv(65535), self.peer, time.monotonic())
        self._handle_events()
        if self.quic._close_event:  # the library reports a close only after its draining period
            self.is_closing = True
            if self.pending or not self.is_established:
                raise ConnectionResetError

    def _flush(self) -> None:
        for datagram, _ in self.quic.datagrams_to_send(time.monotonic()):
            self.socket.send(datagram)

    def _handle_events(self) -> None:
        while event := self.quic.next_event():
            if isinstance(event, events.HandshakeCompleted):
                self.is_established = True
            elif isinstance(event, events.ConnectionTerminated):
                raise ConnectionResetError
            elif isinstance(event, events.StreamReset) and event.stream_id in self.pending:
                if event.error_code != ErrorCode.H3_REQUEST_REJECTED:
                    raise ConnectionResetError
                self.pending.discard(event.stream_id)
            elif isinstance(event, events.StreamDataReceived) and event.stream_id == SERVER_CONTROL_STREAM:
                self.control += event.data
                self._handle_goaway()

            for message in self.codec.handle_event(event):
                if isinstance(message, HeadersReceived):
                    self.responses[message.stream_id] = self.response_from(message.headers)
                elif isinstance(message, DataReceived):
                    self.responses[message.stream_id].body += message.data
                if isinstance(message, HeadersReceived | DataReceived) and message.stream_ended:
                    self.pending.discard(message.stream_id)

    def _handle_goaway(self) -> None:
        frames = Buffer(data=self.control[1:])
        with contextlib.suppress(ValueError):  # the end of the buffer
            while True:
                kind, payload = frames.pull_uint_var(), frames.pull_bytes(frames.pull_uint_var())
                if kind == FrameType.GOAWAY:
                    first_declined = Buffer(data=payload).pull_uint_var()
                    self.pending = {stream for stream in self.pending if stream < first_declined}
                    self.is_closing = True
