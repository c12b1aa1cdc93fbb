"""The servers. They answer every wish for their route, unless a fault is in force."""
import asyncio
import contextlib
import socket
import ssl
import struct
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from random import Random

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.exceptions import H2Error

from faults import ServerFault
from lab import async_framing as framing
from lab.async_framing import Fields
from lab.sockets import tls_context
from sites import HOST, SERVER_PORT, Route, Site
from wishes import Wish

GARBAGE = b"\x00\x07panic: index out of range\r\n\r\n" * 3
GRPC_STATUSES = {200: 0, 302: 2, 400: 3, 401: 16, 403: 7, 404: 12, 429: 8, 431: 8, 500: 13, 502: 14, 503: 14, 504: 4}
FCGI_END_REQUEST = 3
FCGI_PARAMS = 4
FCGI_STDIN = 5
FCGI_STDOUT = 6


@dataclass(frozen=True)
class Answer:
    status: int
    body: bytes = b""
    fields: Fields = field(default_factory=dict)
    stage: str = "complete"  # as in ServerFault
    ending: str = "close"

    def cut(self, head: bytes, body: bytes) -> bytes:
        """Returns the part of an encoded response that the server gets to send."""
        return {"request": b"", "garbage": GARBAGE, "head": head, "body": head + body[:len(body) // 2], "complete": head + body}[self.stage]


def fastcgi_record(kind: int, request: int, content: bytes) -> bytes:
    return struct.pack(">BBHHxx", 1, kind, request, len(content)) + content


def fastcgi_parameters(data: bytes) -> Fields:
    parameters = {}
    while data:
        lengths = []
        for _ in ("name", "value"):
            size = 4 if data[0] & 0x80 else 1
            lengths.append(int.from_bytes(data[:size]) & 0x7FFFFFFF)
            data = data[size:]
        parameters[data[:lengths[0]].decode("latin-1")] = data[lengths[0]:sum(lengths)].decode("latin-1")
        data = data[sum(lengths):]
    return parameters


@dataclass
class Peer:
    """A connection from lb."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    async def end(self, ending: str) -> None:
        if ending == "hang":
            await asyncio.Event().wait()
        if ending == "reset" and not self.writer.is_closing():
            self.writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.writer.transport.abort()
        self.writer.close()

    async def send(self, answer: Answer, head: bytes, body: bytes) -> None:
        self.writer.write(answer.cut(head, body))
        if answer.stage != "complete":
            await self.end(answer.ending)
            raise ConnectionAbortedError


class Server(asyncio.DatagramProtocol):
    def __init__(self, site: Site, route: Route, address: str, random: Random) -> None:
        self.site = site
        self.route = route
        self.address = address
        self.random = random
        self.fault: ServerFault | None = None
        self.tls: ssl.SSLContext | None = None
        self.writers: set[asyncio.StreamWriter] = set()
        self.tasks: set[asyncio.Task[None]] = set()

    async def start(self) -> None:
        self.listener: asyncio.Server | asyncio.DatagramTransport
        if self.site.protocol == "udp":
            self.listener, _ = await asyncio.get_running_loop().create_datagram_endpoint(lambda: self, (self.address, SERVER_PORT))
        else:
            self.listener = await asyncio.start_server(self.accept, self.address, SERVER_PORT)

    def load_certificate(self, name: str) -> None:
        """Restarts the server with another certificate."""
        self.tls = tls_context("h2" if self.site.protocol == "grpc" else "http/1.1", certificate=f"{name}.pem", is_server=True)
        self.close_connections()

    def inject(self, fault: ServerFault) -> None:
        self.fault = fault
        if fault.stage == "listen":
            self.listener.close()
        if fault.stage in ("listen", "accept"):
            self.close_connections()

    def close_connections(self) -> None:
        for writer in self.writers:
            writer.transport.abort()

    async def answer(self, path: str, host: str = HOST, has_credentials: bool = True) -> Answer:
        wish = Wish.parse(path)
        if not wish or wish.route != self.route.name or host != HOST:
            return Answer(404)
        if self.site.habit == "logins" and not has_credentials:
            return Answer(401, fields={"www-authenticate": 'Basic realm="site"'})
        if wish.hold_ms:
            await asyncio.sleep(wish.hold_ms / 1000)

        fault = self.fault
        if not fault or fault.stage in ("listen", "accept") or wish.client not in fault.clients or self.random.random() >= fault.probability:
            return Answer(200, wish.content)
        await asyncio.sleep(fault.delay)
        if fault.status == 200:
            return Answer(200, wish.content, stage=fault.stage, ending=fault.ending)
        return Answer(fault.status, fields={"location": path} if fault.status == 302 else {})

    def datagram_received(self, data: bytes, source: tuple[str, int]) -> None:
        async def respond() -> None:
            answer = Answer(200, b"pong") if data == b"ping" else await self.answer(data.decode("latin-1").partition(" ")[0])
            is_served = answer.status == 200 and answer.stage == "complete"
            if is_served and not isinstance(self.listener, asyncio.Server) and not self.listener.is_closing():
                self.listener.sendto(answer.body, source)

        self.keep(asyncio.create_task(respond()))

    def keep(self, task: asyncio.Task[None]) -> None:
        """Protects a task from the garbage collector."""
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.keep(asyncio.create_task(self.serve(Peer(reader, writer))))

    async def serve(self, peer: Peer) -> None:
        serve = {"grpc": self.serve_grpc, "fastcgi": self.serve_fastcgi, "tcp": self.serve_lines, "passthrough": self.serve_lines}
        # Clients leave at any time, and a wrong configuration makes lb speak another protocol.
        with contextlib.suppress(OSError, EOFError, ValueError, H2Error, asyncio.LimitOverrunError), contextlib.closing(peer.writer):
            if self.fault and self.fault.stage == "accept" and self.random.random() < self.fault.probability:
                return await peer.end(self.fault.ending)
            if self.tls:
                await peer.writer.start_tls(self.tls)
            self.writers.add(peer.writer)
            try:
                await serve.get(self.site.protocol, self.serve_http1)(peer)
            finally:
                self.writers.discard(peer.writer)

    async def serve_lines(self, peer: Peer) -> None:
        while True:
            line = await peer.reader.readuntil(b"\n")
            answer = await self.answer(line.decode().partition(" ")[0])
            if answer.status != 200:
                return
            await peer.send(answer, b"", answer.body)

    async def serve_http1(self, peer: Peer) -> None:
        while True:
            head = await framing.read_head(peer.reader)
            _, path, version = head.first_line
            if version != "HTTP/1.1":
                return await peer.send(Answer(400), framing.encode_head("HTTP/1.1 400 Bad Request", {"connection": "close"}), b"")
            await framing.read_body(peer.reader, head.fields)
            answer = await self.answer(path, head.fields.get("host", ""), "authorization" in head.fields)

            if answer.status == 200 and (key := head.fields.get("sec-websocket-key")):
                fields = {"connection": "upgrade", "upgrade": "websocket", "sec-websocket-accept": framing.websocket_accept(key)}
                await peer.send(answer, framing.encode_head("HTTP/1.1 101 Switching Protocols", fields), b"")
                return await self.serve_websocket(peer)
            fields = {**answer.fields, "content-type": "text/plain", "content-length": str(len(answer.body))}
            await peer.send(answer, framing.encode_head(f"HTTP/1.1 {answer.status} {HTTPStatus(answer.status).phrase}", fields), answer.body)

    async def serve_websocket(self, peer: Peer) -> None:
        while True:
            message = await framing.read_websocket_frame(peer.reader)
            answer = await self.answer(message.decode().partition(" ")[0])
            if answer.status != 200:
                return
            if answer.stage != "complete":
                answer = replace(answer, stage="request")  # a tunnel is opaque, so the fault must not be one of content
            await peer.send(answer, b"", framing.websocket_frame(answer.body))

    async def serve_fastcgi(self, peer: Peer) -> None:
        encoded = b""
        while True:
            version, kind, request, length, padding = struct.unpack(">BBHHBx", await peer.reader.readexactly(8))
            if version != 1:
                return
            content = (await peer.reader.readexactly(length + padding))[:length]
            if kind == FCGI_PARAMS:
                encoded += content
            elif kind == FCGI_STDIN and not content:
                parameters = fastcgi_parameters(encoded)
                encoded = b""
                answer = await self.answer(parameters["REQUEST_URI"], parameters.get("HTTP_HOST", ""), "HTTP_AUTHORIZATION" in parameters)
                head = framing.encode_head(f"Status: {answer.status}", {**answer.fields, "content-type": "text/plain"})
                body = fastcgi_record(FCGI_STDOUT, request, answer.body) if answer.body else b""
                end = fastcgi_record(FCGI_STDOUT, request, b"") + fastcgi_record(FCGI_END_REQUEST, request, bytes(8))
                await peer.send(answer, fastcgi_record(FCGI_STDOUT, request, head), body + end)

    async def serve_grpc(self, peer: Peer) -> None:
        codec = H2Connection(H2Configuration(client_side=False, validate_inbound_headers=False, validate_outbound_headers=False))
        codec.initiate_connection()
        requests: dict[int, Fields] = {}
        while data := await peer.reader.read(65536):
            for event in codec.receive_data(data):
                if isinstance(event, events.RequestReceived):
                    requests[event.stream_id] = {name.decode(): value.decode() for name, value in event.headers}
                elif isinstance(event, events.DataReceived):
                    codec.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                elif isinstance(event, events.StreamEnded):
                    self.keep(asyncio.create_task(self.answer_call(peer, codec, event.stream_id, requests.pop(event.stream_id))))
            peer.writer.write(codec.data_to_send())

    async def answer_call(self, peer: Peer, codec: H2Connection, stream: int, fields: Fields) -> None:
        answer = await self.answer(fields[":path"], fields.get(":authority", ""), "authorization" in fields)
        head = [(":status", "200"), ("content-type", "application/grpc")]
        trailers = [("grpc-status", str(GRPC_STATUSES[answer.status]))]
        with contextlib.suppress(H2Error):  # the client has cancelled the call
            if answer.status != 200:
                codec.send_headers(stream, head + trailers, end_stream=True)
            elif answer.stage in ("head", "body", "complete"):
                codec.send_headers(stream, head)
                codec.send_data(stream, answer.cut(b"", framing.grpc_message(answer.body)))
                if answer.stage == "complete":
                    codec.send_headers(stream, trailers, end_stream=True)
            if answer.stage != "complete" and answer.ending == "reset":
                codec.reset_stream(stream, ErrorCodes.INTERNAL_ERROR)

            if not peer.writer.is_closing():
                peer.writer.write(codec.data_to_send() + GARBAGE * (answer.stage == "garbage"))
            if answer.stage != "complete" and answer.ending == "close":
                peer.writer.close()
