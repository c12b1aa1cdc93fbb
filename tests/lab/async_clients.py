"""Clients on asyncio, which can upload slowly and be cancelled. A connection carries one request at a time."""
import asyncio
import contextlib
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from dataclasses import dataclass

from aioquic.asyncio.protocol import QuicConnectionProtocol
from aioquic.h3 import events as h3_events
from aioquic.h3.connection import ErrorCode, H3Connection
from aioquic.h3.exceptions import InvalidConnectionStateError
from aioquic.quic import events as quic_events
from aioquic.quic.configuration import QuicConfiguration
from aioquic.quic.connection import QuicConnection
from h2 import events as h2_events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.exceptions import H2Error

from . import async_framing as framing
from .async_framing import Fields
from .messages import HOST
from .sockets import connect_udp, shared_tls_context

UPLOAD_PIECE = b"u" * 500
UPLOAD_PIECES = 6
WEBSOCKET_KEY = "dGhlIHNhbXBsZSBub25jZQ=="
BROWSER_FIELDS = {"user-agent": "visitor", "accept": "*/*", "accept-language": "en", "cache-control": "no-cache", "cookie": "a=1"}
GRPC_UNAUTHENTICATED = "16"


class StreamResetError(Exception):
    """The end of a request without a complete response, on a connection that still works."""


@dataclass(frozen=True)
class Request:
    path: str
    has_credentials: bool = True
    upload_seconds: float = 0

    @property
    def method(self) -> str:
        return "POST" if self.upload_seconds else "GET"

    @property
    def upload_size(self) -> int:
        return UPLOAD_PIECES * len(UPLOAD_PIECE) if self.upload_seconds else 0

    def fields(self) -> Fields:
        return BROWSER_FIELDS | ({"authorization": "Basic dXNlcjpwYXNz"} if self.has_credentials else {})

    def pseudo_fields(self, scheme: str) -> Fields:
        return {":method": self.method, ":scheme": scheme, ":authority": HOST, ":path": self.path}

    async def paced(self, data: bytes) -> AsyncIterator[bytes]:
        """Yields `data` in pieces during the time of the upload, or at once if the request is no upload."""
        size = len(data) // UPLOAD_PIECES + 1 if self.upload_seconds else len(data)
        for start in range(0, len(data), size or 1):
            if start:
                await asyncio.sleep(self.upload_seconds / UPLOAD_PIECES)
            yield data[start:start + size]

    def body(self) -> bytes:
        return UPLOAD_PIECE * UPLOAD_PIECES if self.upload_seconds else b""

    def line(self) -> bytes:
        return self.path.encode() + b" " + self.body() + b"\n"


@dataclass(frozen=True)
class Response:
    fields: Fields  # with the trailers, and the status as ":status"
    body: bytes

    @property
    def status(self) -> str:
        if (code := self.fields.get("grpc-status", "0")) != "0":
            return f"grpc-status {code}"
        return self.fields.get(":status", "200")

    @property
    def is_challenge(self) -> bool:
        return self.status in ("401", f"grpc-status {GRPC_UNAUTHENTICATED}")


@dataclass(frozen=True)
class Endpoint:
    """What a client needs to connect."""

    address: tuple[str, int]
    source: str
    has_tls: bool
    ca_file: str
    certificate: str | None = None


class Connection(ABC):
    is_multiplexed = False  # whether the connection outlives a cancelled request

    def __init__(self, endpoint: Endpoint) -> None:
        self.endpoint = endpoint

    @abstractmethod
    async def open(self) -> None: ...

    @abstractmethod
    def is_open(self) -> bool: ...

    @abstractmethod
    async def exchange(self, request: Request) -> Response: ...

    @abstractmethod
    def close(self) -> None: ...


class Stream(Connection):
    alpn = "http/1.1"

    async def open(self) -> None:
        endpoint = self.endpoint
        context = None
        if endpoint.has_tls:
            context = shared_tls_context(self.alpn, ca_file=endpoint.ca_file, certificate=endpoint.certificate)
        self.reader, self.writer = await asyncio.open_connection(
            *endpoint.address, local_addr=(endpoint.source, 0), ssl=context, server_hostname=HOST if context else None)

    def is_open(self) -> bool:
        return not (self.writer.is_closing() or self.reader.at_eof())

    def close(self) -> None:
        self.writer.close()

    def write(self, data: bytes) -> None:
        if not self.writer.is_closing():
            self.writer.write(data)

    async def upload(self, request: Request, data: bytes) -> None:
        async for piece in request.paced(data):
            self.write(piece)


class Lines(Stream):
    async def exchange(self, request: Request) -> Response:
        await self.upload(request, request.line())
        return Response({}, await self.reader.readuntil(b"\n"))


class Http1(Stream):
    async def exchange(self, request: Request) -> Response:
        return await self.exchange_with(request, {"content-length": str(request.upload_size)} if request.upload_size else {})

    async def exchange_with(self, request: Request, fields: Fields) -> Response:
        self.write(framing.encode_head(f"{request.method} {request.path} HTTP/1.1", {"host": HOST} | request.fields() | fields))
        await self.upload(request, request.body())
        head = await framing.read_head(self.reader)
        _, status, _ = head.first_line
        body = await framing.read_body(self.reader, head.fields)
        if head.fields.get("connection") == "close":
            self.close()
        return Response(head.fields | {":status": status}, body)


class WebSocket(Http1):
    is_upgraded = False

    async def exchange(self, request: Request) -> Response:
        if not self.is_upgraded:
            fields = {"connection": "upgrade", "upgrade": "websocket", "sec-websocket-version": "13", "sec-websocket-key": WEBSOCKET_KEY}
            path_without_hold = request.path.rpartition("/")[0] + "/0"
            response = await self.exchange_with(Request(path_without_hold, request.has_credentials), fields)
            if response.status != "101":
                return response
            self.is_upgraded = True
        await self.upload(request, framing.websocket_frame(request.line(), framing.WEBSOCKET_MASK))
        return Response({}, await framing.read_websocket_frame(self.reader))

    def close(self) -> None:
        if self.is_upgraded:
            self.write(b"\x88\x80" + framing.WEBSOCKET_MASK)
        super().close()


class Http2(Stream):
    alpn = "h2"
    is_multiplexed = True

    async def open(self) -> None:
        await super().open()
        self.codec = H2Connection(H2Configuration(validate_inbound_headers=False, validate_outbound_headers=False))
        self.codec.initiate_connection()

    def close(self) -> None:
        self.codec.close_connection()
        self.write(self.codec.data_to_send())
        super().close()

    async def exchange(self, request: Request) -> Response:
        return await self.exchange_with(request, {}, request.body())

    async def exchange_with(self, request: Request, fields: Fields, body: bytes) -> Response:
        stream = self.codec.get_next_available_stream_id()
        scheme = "https" if self.endpoint.has_tls else "http"
        try:
            self.codec.send_headers(stream, list((request.pseudo_fields(scheme) | request.fields() | fields).items()), end_stream=not body)
            unsent = len(body)
            async for piece in request.paced(body):
                unsent -= len(piece)
                self.codec.send_data(stream, piece, end_stream=not unsent)
                self.write(self.codec.data_to_send())
            return await self.receive(stream)
        except asyncio.CancelledError:
            with contextlib.suppress(H2Error):  # the stream has just ended
                self.codec.reset_stream(stream, ErrorCodes.CANCEL)
            self.write(self.codec.data_to_send())
            raise
        except H2Error as error:
            raise ConnectionAbortedError from error

    async def receive(self, stream: int) -> Response:
        fields: Fields = {}
        body = b""
        is_complete = False
        is_going_away = False
        while not is_complete:
            self.write(self.codec.data_to_send())
            if not (data := await self.reader.read(65536)):
                raise ConnectionResetError
            for event in self.codec.receive_data(data):
                if isinstance(event, h2_events.ConnectionTerminated):
                    is_going_away = True
                    # The library rejects all frames after a GOAWAY, although RFC 9113, section 6.8, lets streams finish.
                    if (event.last_stream_id or 0) < stream:
                        raise ConnectionResetError
                elif isinstance(event, h2_events.ResponseReceived | h2_events.TrailersReceived) and event.stream_id == stream:
                    fields |= {name.decode(): value.decode() for name, value in event.headers}
                elif isinstance(event, h2_events.DataReceived):
                    self.codec.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                    body += event.data * (event.stream_id == stream)
                elif isinstance(event, h2_events.StreamEnded) and event.stream_id == stream:
                    is_complete = True
                elif isinstance(event, h2_events.StreamReset) and event.stream_id == stream and not is_complete:
                    raise StreamResetError
        if is_going_away:
            self.close()
        return Response(fields, body)


class Grpc(Http2):
    async def exchange(self, request: Request) -> Response:
        fields = {":method": "POST", "content-type": "application/grpc", "te": "trailers"}
        response = await self.exchange_with(request, fields, framing.grpc_message(request.body()))
        if response.status == "200" and "grpc-status" not in response.fields:
            raise StreamResetError
        return Response(response.fields, response.body[len(framing.grpc_message(b"")):])


class QuicEvents(QuicConnectionProtocol):
    """Queues the events of a QUIC connection."""

    def __init__(self, quic: QuicConnection) -> None:
        super().__init__(quic)
        self.codec = H3Connection(quic)
        self.events: asyncio.Queue[quic_events.QuicEvent | h3_events.H3Event] = asyncio.Queue()
        self.stopped_streams: set[int] = set()

    def quic_event_received(self, event: quic_events.QuicEvent) -> None:
        if isinstance(event, quic_events.StopSendingReceived):
            self.stopped_streams.add(event.stream_id)
        self.events.put_nowait(event)
        for message in self.codec.handle_event(event):
            self.events.put_nowait(message)

    async def next_event(self) -> quic_events.QuicEvent | h3_events.H3Event:
        event = await self.events.get()
        if isinstance(event, quic_events.ConnectionTerminated):
            raise ConnectionResetError
        return event


class Http3(Connection):
    is_multiplexed = True

    async def open(self) -> None:
        configuration = QuicConfiguration(alpn_protocols=["h3"], server_name=HOST, cafile=self.endpoint.ca_file)
        if self.endpoint.certificate:
            configuration.load_cert_chain(self.endpoint.certificate)
        self.quic = QuicConnection(configuration=configuration)
        loop = asyncio.get_running_loop()
        self.transport, self.protocol = await loop.create_datagram_endpoint(lambda: QuicEvents(self.quic), (self.endpoint.source, 0))
        self.protocol.connect(self.endpoint.address)
        try:
            while not isinstance(await self.protocol.next_event(), quic_events.HandshakeCompleted):
                pass
        except BaseException:
            self.close()
            raise

    def is_open(self) -> bool:
        return not self.quic._close_event  # the library reports a close only after its draining period

    def close(self) -> None:
        self.protocol.close(ErrorCode.H3_NO_ERROR)
        self.transport.close()

    async def exchange(self, request: Request) -> Response:
        stream = self.quic.get_next_available_stream_id()
        head = [(name.encode(), value.encode()) for name, value in (request.pseudo_fields("https") | request.fields()).items()]
        try:
            self.protocol.codec.send_headers(stream, head, end_stream=not request.upload_size)
        except InvalidConnectionStateError as error:  # a reload has sent GOAWAY
            raise ConnectionResetError from error
        self.protocol.transmit()
        try:
            await self.upload(stream, request)
            return await self.receive(stream)
        except asyncio.CancelledError:
            with contextlib.suppress(ValueError):  # the stream has just ended
                self.quic.stop_stream(stream, ErrorCode.H3_REQUEST_CANCELLED)
            self.protocol.transmit()
            raise

    async def upload(self, stream: int, request: Request) -> None:
        unsent = request.upload_size
        async for piece in request.paced(request.body()):
            unsent -= len(piece)
            if not self.is_open() or stream in self.protocol.stopped_streams:
                return
            self.protocol.codec.send_data(stream, piece, end_stream=not unsent)
            self.protocol.transmit()

    async def receive(self, stream: int) -> Response:
        fields: Fields = {}
        body = b""
        while True:
            event = await self.protocol.next_event()
            if isinstance(event, quic_events.StreamReset) and event.stream_id == stream:
                raise ConnectionResetError if event.error_code == ErrorCode.H3_REQUEST_REJECTED else StreamResetError
            if not isinstance(event, h3_events.HeadersReceived | h3_events.DataReceived) or event.stream_id != stream:
                continue
            if isinstance(event, h3_events.HeadersReceived):
                fields |= {name.decode(): value.decode() for name, value in event.headers}
            else:
                body += event.data
            if event.stream_ended:
                return Response(fields, body)


class Datagrams(Connection):
    async def open(self) -> None:
        self.socket = connect_udp(self.endpoint.address, 0, self.endpoint.source)

    def is_open(self) -> bool:
        return True

    async def exchange(self, request: Request) -> Response:
        self.socket.send(request.line())
        return Response({}, await asyncio.get_running_loop().sock_recv(self.socket, 65536))

    def close(self) -> None:
        self.socket.close()
