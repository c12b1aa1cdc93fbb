"""An HTTP/3 client with the interface of those in clients.py. Only the variant `http3` needs it, and aioquic."""
import select
import socket
import ssl
import time
from collections.abc import Iterator

import pylsqpack
from aioquic.buffer import Buffer
from aioquic.h3.connection import ErrorCode, FrameType, encode_frame
from aioquic.quic import events
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection

from .case import TLS_PORT, Exchange
from .clients import TIMEOUT_SECONDS, request_body, request_fields, response_head, server_name
from .message import Message

ADDRESS = ("127.0.0.1", TLS_PORT)
CONTROL_STREAM_TYPE = b"\0"
SERVER_CONTROL_STREAM = 3


def frames(data: bytes) -> Iterator[tuple[int, bytes]]:
    buffer = Buffer(data=data)
    while not buffer.eof():
        kind = buffer.pull_uint_var()
        yield kind, buffer.pull_bytes(buffer.pull_uint_var())


class Http3:
    def __init__(self, first: Exchange) -> None:
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((first.client.source, 0))
        self.control = b""

        configuration = QuicConfiguration(alpn_protocols=["h3"], server_name=server_name(first))
        configuration.verify_mode = ssl.CERT_NONE
        self.quic = QuicConnection(configuration=configuration)
        self.quic.connect(ADDRESS, time.monotonic())
        while not isinstance(self._next_event(), events.HandshakeCompleted):
            pass

        stream_id = self.quic.get_next_available_stream_id(is_unidirectional=True)
        self.quic.send_stream_data(stream_id, CONTROL_STREAM_TYPE + encode_frame(FrameType.SETTINGS, b""))
        self._flush()

    @property
    def is_reusable(self) -> bool:
        return all(kind != FrameType.GOAWAY for kind, _ in frames(self.control[1:]))

    def request(self, exchange: Exchange) -> list[Message]:
        stream_id = self.quic.get_next_available_stream_id()
        _, block = pylsqpack.Encoder().encode(stream_id, request_fields(exchange))
        data = encode_frame(FrameType.HEADERS, block)
        if body := request_body(exchange):
            data += encode_frame(FrameType.DATA, body)
        self.quic.send_stream_data(stream_id, data, end_stream=True)

        responses = []
        for kind, payload in frames(self._read(stream_id)):
            if kind == FrameType.HEADERS:
                _, fields = pylsqpack.Decoder(0, 0).feed_header(stream_id, payload)
                responses.append(response_head(fields))
            elif kind == FrameType.DATA:
                responses[-1].body += payload
        return responses

    def close(self) -> None:
        self.quic.close(ErrorCode.H3_NO_ERROR)
        self._flush()
        self.socket.close()

    def _read(self, stream_id: int) -> bytes:
        data = b""
        while True:
            event = self._next_event()
            if isinstance(event, events.StreamReset) and event.stream_id == stream_id:
                raise EOFError
            if isinstance(event, events.StreamDataReceived) and event.stream_id == stream_id:
                data += event.data
                if event.end_stream:
                    return data

    def _next_event(self) -> events.QuicEvent:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not (event := self.quic.next_event()):
            if time.monotonic() >= deadline:
                raise TimeoutError
            self._flush()
            delay = min(self.quic.get_timer(), deadline) - time.monotonic()
            readable, _, _ = select.select([self.socket], [], [], max(delay, 0))
            if readable:
                self.quic.receive_datagram(self.socket.recv(65535), ADDRESS, time.monotonic())
            else:
                self.quic.handle_timer(time.monotonic())

        if isinstance(event, events.ConnectionTerminated):
            raise EOFError
        if isinstance(event, events.StreamDataReceived) and event.stream_id == SERVER_CONTROL_STREAM:
            self.control += event.data
        return event

    def _flush(self) -> None:
        for datagram, _ in self.quic.datagrams_to_send(time.monotonic()):
            self.socket.sendto(datagram, ADDRESS)
