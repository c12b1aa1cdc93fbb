"""A blocking HTTP/2 client (RFC 9113). It writes frames itself, so that it reports a peer's messages unchanged."""
import socket
import struct
from collections import Counter

import hpack

from .messages import Client, Fields, Message, encoded
from .sockets import read_exactly

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = 0, 1, 3, 4, 6, 7, 8, 9
END_STREAM = ACK = 1
END_HEADERS = 4
INITIAL_WINDOW_SIZE = 4
REFUSED_STREAM = 7
DEFAULT_WINDOW = 65535
MAX_FRAME_SIZE = 16384


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload


class Http2(Client):
    def __init__(self, connection: socket.socket, scheme: str, window: int = 1 << 24) -> None:
        super().__init__(connection)
        self.scheme = scheme
        self.window = window
        self.encoder = hpack.Encoder()
        self.decoder = hpack.Decoder()
        self.last_stream = -1
        # The bytes received since the last WINDOW_UPDATE.
        self.consumed = 0

        # The requests whose bodies wait for flow control, with the unsent bytes.
        self.uploads: dict[int, tuple[Message, bytes]] = {}
        self.peer_window = DEFAULT_WINDOW
        # The changes to the initial window of each stream, and of the connection as stream 0.
        self.credit: Counter[int] = Counter()

        self.unsent = b""
        # These frames wait for the next write, because a write to a closed connection could destroy the response.
        self.deferred = PREFACE + frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, window))
        if window > DEFAULT_WINDOW:
            self.deferred += frame(WINDOW_UPDATE, 0, 0, (window - DEFAULT_WINDOW).to_bytes(4))

    def send(self, request: Message) -> Message:
        stream = self.last_stream = self.last_stream + 2
        has_body = bool(request.body) or request.framing == "chunked"
        self._queue_fields(stream, request.request_fields(self.scheme), is_last=not has_body)
        if has_body:
            self.uploads[stream] = request, request.body
        self.pending[stream] = Message()
        return self.pending[stream]

    def step(self) -> None:
        for stream in list(self.uploads):
            self._continue_upload(stream)
        if self.unsent:
            self.socket.sendall(self.deferred + self.unsent)
            self.deferred = self.unsent = b""

        kind, flags, stream, payload = self._read_frame()
        if stream in self.pending or kind == HEADERS:
            self._handle_response(kind, flags, stream, payload)
        if kind == DATA:
            self._consume(stream, len(payload))
        elif kind == WINDOW_UPDATE:
            self.credit[stream] += int.from_bytes(payload)
        elif kind == SETTINGS and not flags & ACK:
            self.peer_window = dict(struct.iter_unpack(">HI", payload)).get(INITIAL_WINDOW_SIZE, self.peer_window)
            self.deferred += frame(SETTINGS, ACK, 0)
        elif kind == PING and not flags & ACK:
            self.unsent += frame(PING, ACK, 0, payload)
        elif kind == GOAWAY:
            self._go_away(int.from_bytes(payload[:4]) + 1)

    def _queue_fields(self, stream: int, fields: Fields, is_last: bool) -> None:
        block = self.encoder.encode(fields, huffman=False)
        for start in range(0, len(block), MAX_FRAME_SIZE):
            end = start + MAX_FRAME_SIZE
            flags = (END_HEADERS if end >= len(block) else 0) | (END_STREAM if is_last and not start else 0)
            self.unsent += frame(CONTINUATION if start else HEADERS, flags, stream, block[start:end])

    def _continue_upload(self, stream: int) -> None:
        request, data = self.uploads.pop(stream)
        has_trailers = bool(request.trailers) and request.framing == "chunked"
        while stream in self.pending:
            room = min(DEFAULT_WINDOW + self.credit[0], self.peer_window + self.credit[stream], MAX_FRAME_SIZE)
            if data and room <= 0:
                self.uploads[stream] = request, data
                return
            piece, data = data[:room], data[room:]
            self.credit.subtract({0: len(piece), stream: len(piece)})
            self.unsent += frame(DATA, 0 if data or has_trailers else END_STREAM, stream, piece)
            if not data:
                if has_trailers:
                    self._queue_fields(stream, encoded(request.trailers), is_last=True)
                return

    def _read_frame(self) -> tuple[int, int, int, bytes]:
        head = read_exactly(self.socket, 9)
        if head.startswith(b"HTTP/"):
            raise ConnectionResetError("the peer has responded in HTTP/1")
        return head[3], head[4], int.from_bytes(head[5:]), read_exactly(self.socket, int.from_bytes(head[:3]))

    def _handle_response(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        # The fields of a stream that has ended still change the decoder's table.
        response = self.pending.get(stream, Message())
        if kind == HEADERS:
            last_flags = flags
            while not last_flags & END_HEADERS:
                _, last_flags, _, more = self._read_frame()
                payload += more
            response.add_fields(self.decoder.decode(payload, raw=True))
        elif kind == DATA:
            response.line = response.line or "HTTP/2.0 ??? without a head"
            response.body += payload
        elif kind == RST_STREAM:
            code = int.from_bytes(payload)
            self._end_stream(stream, f"reset {code}", is_declined=code == REFUSED_STREAM)
        if kind in (HEADERS, DATA) and flags & END_STREAM:
            self._end_stream(stream, "complete")

    def _consume(self, stream: int, size: int) -> None:
        """Reopens the windows once they are half used. Only one stream at a time may be longer than that."""
        self.consumed += size
        if self.consumed >= self.window // 2:
            for target in {0, stream} & {0, *self.pending}:
                self.unsent += frame(WINDOW_UPDATE, 0, target, self.consumed.to_bytes(4))
            self.consumed = 0
