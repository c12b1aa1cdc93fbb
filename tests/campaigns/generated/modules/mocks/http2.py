"""A server's HTTP/2 connection on a blocking socket."""
import contextlib
import socket
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.events import DataReceived, Event
from h2.exceptions import StreamClosedError

from lab.messages import encoded

from ..case import Content, Headers

FRAME_SIZE = 8000


@dataclass
class Upload:
    """The part of a message that waits for flow control."""

    data: bytes
    finish: Callable[[], None]


class Http2:
    def __init__(self, connection: socket.socket) -> None:
        self.connection = connection
        self.uploads: dict[int, Upload] = {}
        settings = H2Configuration(
            client_side=False,
            validate_inbound_headers=False,
            normalize_inbound_headers=False,
            validate_outbound_headers=False,
        )
        self.codec = H2Connection(settings)
        self.codec.initiate_connection()

    def send_head(self, stream: int, pseudo_headers: Headers, content: Content, is_last: bool) -> None:
        headers = pseudo_headers + content.headers
        if content.framing == "length":
            headers.append(("content-length", str(len(content.body()))))
        self.codec.send_headers(stream, encoded(headers), end_stream=is_last)

    def send(self, stream: int, pseudo_headers: Headers, content: Content) -> None:
        """Queues a message, which `events` then sends."""
        has_body = bool(content.text) or content.framing == "chunked"
        self.send_head(stream, pseudo_headers, content, is_last=not has_body)
        if has_body:
            self.uploads[stream] = Upload(content.body(), lambda: self._end(stream, content))

    def _end(self, stream: int, content: Content) -> None:
        if content.trailers and content.framing == "chunked":
            self.codec.send_headers(stream, encoded(content.trailers), end_stream=True)
        else:
            self.codec.end_stream(stream)

    def flush(self) -> None:
        self.connection.sendall(self.codec.data_to_send())

    def events(self) -> Iterator[Event]:
        """Sends what is queued, and yields events until the connection ends."""
        while True:
            for stream, upload in list(self.uploads.items()):
                with contextlib.suppress(StreamClosedError):
                    if not self._continue(stream, upload):
                        continue
                del self.uploads[stream]
            self.flush()

            data = self.connection.recv(65536)
            if not data:
                return
            for event in self.codec.receive_data(data):
                if isinstance(event, DataReceived):
                    self.codec.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                yield event

    def _continue(self, stream: int, upload: Upload) -> bool:
        """Returns whether the upload is complete."""
        while upload.data:
            size = min(self.codec.local_flow_control_window(stream), FRAME_SIZE)
            if size <= 0:
                return False
            self.codec.send_data(stream, upload.data[:size])
            upload.data = upload.data[size:]
        upload.finish()
        return True
