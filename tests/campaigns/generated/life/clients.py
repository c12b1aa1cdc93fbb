"""The clients of a scenario."""
import asyncio
import socket
from collections.abc import Iterator
from contextlib import contextmanager

from . import messages
from .clock import now
from .config import PROXY_PORT
from .http1 import Head, Http1
from .http2 import Http2
from .messages import Channel
from .scenario import Scenario, uses_http2
from .script import SOURCES, STEP, Script
from .wire import Ended, Pipe, Wire

# A connection or WebSocket that can carry requests.
Link = Pipe | Http2
WEBSOCKET_KEY = "AAAAAAAAAAAAAAAAAAAAAA=="


class Clients:
    def __init__(self, script: Script) -> None:
        self.script = script
        self.scenario = script.scenario
        self.wires: list[Wire] = []
        self.open_requests = 0
        # The pipes on which a response had `Connection: close`.
        self.closing: set[Pipe] = set()

    def reset_all(self) -> None:
        for wire in self.wires:
            wire.act("reset")

    def is_usable(self, link: Link | None) -> bool:
        if isinstance(link, Http2):
            return not link.has_goaway and not link.wire.end
        return link is not None and not link.end and link not in self.closing

    async def connect(self, role: str) -> Link:
        sock = socket.socket()
        sock.bind((SOURCES[role], 0))
        sock.connect((self.script.address, PROXY_PORT))
        wire = Wire(sock)
        self.wires.append(wire)
        if role == "main":
            self.script.watched["client"] = wire

        if "accept-proxy" in self.scenario:
            wire.send(f"PROXY TCP4 {SOURCES[role]} {self.script.address} 1234 {PROXY_PORT}\r\n".encode())
        await wire.secure(self.scenario.get("front"), is_server=False)
        link = wire
        if uses_http2(self.scenario, "front"):
            link = Http2(wire)
            self.script.spawn(link.run())
        return await self._upgrade(link, role) if self.scenario.get("mode") == "websocket" else link

    async def _upgrade(self, link: Link, role: str) -> Pipe:
        head = {":method": "GET", ":path": "/", "sec-websocket-version": "13"}
        if isinstance(link, Http2):
            head |= {":method": "CONNECT", ":protocol": "websocket"}
        else:
            head |= {"connection": "upgrade", "upgrade": "websocket", "sec-websocket-key": WEBSOCKET_KEY}
        channel = open_channel(link)
        await channel.send_head(head)

        with self._open_request():
            response = await channel.read_head()
        self.script.record("outcome", role, "upgrade", response[":status"])
        if response[":status"] not in ("101", "200"):
            raise Ended("refused")
        return channel.pipe

    async def request(self, role: str, link: Link | None = None) -> None:
        """Sends a plain GET on `link`, or on a connection of its own."""
        channel = open_channel(link or await self.connect(role))
        self.script.spawn(messages.send(self.script, channel, request_head(role, traits={}), b"", role))
        with self._open_request():
            await self.read_response(channel, role)
        if not link:
            await asyncio.sleep(STEP / 2)
            channel.pipe.act("close")

    async def request_main(self, link: Link) -> None:
        script = self.script
        channel = open_channel(link)
        script.pipes["client"] = channel.pipe
        await script.enter("connected")

        body = messages.content(self.scenario, "main", "upload")
        script.spawn(script.enter("pending"))
        sending = script.spawn(messages.send(script, channel, request_head("main", self.scenario), body, "main"))
        with self._open_request():
            end = await self.read_response(channel, "main")
        script.record("closing", "main", "end", end)
        script.record_time("main", now())
        await asyncio.wait([sending], timeout=script.stall_time)

    @contextmanager
    def _open_request(self) -> Iterator[None]:
        self.open_requests += 1
        try:
            yield
        finally:
            self.open_requests -= 1
            self.script.sample_lag()

    async def read_response(self, channel: Channel, role: str) -> str:
        """Returns how the response ended."""
        try:
            head = await channel.read_head()
            while head[":status"] == "100":
                head = await channel.read_head()
            self.script.record("outcome", role, "status", f"{head[':status']}-{head.get('server', 'proxy')}")
            self.script.record("closing", role, "announced", head.get("connection", "-"))
            if head.get("connection") == "close":
                self.closing.add(channel.pipe)

            expected = messages.content(self.scenario, role, "download") if "server" in head else None
            await messages.receive(self.script, channel, head, expected, role)
        except Ended as end:
            return str(end)
        return "complete"


def open_channel(link: Link) -> Channel:
    return link.open() if isinstance(link, Http2) else Http1(link)


def request_head(role: str, traits: Scenario) -> Head:
    head = {":method": "GET", ":path": f"/{role}", "accept-encoding": "gzip"}
    if "last" in traits:
        head["connection"] = "close"
    if "upload" in traits:
        head[":method"] = "POST"
        head |= {"transfer-encoding": "chunked"} if "chunked" in traits else {"content-length": traits["upload"]}
        if "expect" in traits:
            head["expect"] = "100-continue"
    return head
