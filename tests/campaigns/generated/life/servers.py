"""The servers of a scenario."""
import asyncio
import base64
import hashlib
import socket
from contextlib import suppress
from dataclasses import dataclass

from . import messages
from .config import SERVER_PORTS
from .http1 import Head, Http1
from .http2 import Http2
from .messages import Channel
from .scenario import Scenario, uses_http2
from .script import STEP, Script
from .wire import Ended, Wire

PROXY_V2_PREFIX_SIZE = 16
WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
NEIGHBOUR_DELAY = 3.5


@dataclass
class Connection:
    server: str
    wire: Wire
    requests: int = 0


class Servers:
    def __init__(self, script: Script) -> None:
        self.script = script
        self.scenario = script.scenario
        self.listeners: dict[str, socket.socket] = {}
        self.connections: list[Connection] = []
        # The servers that have received the main request.
        self.arrivals: list[str] = []

    def listen(self) -> None:
        for name in SERVER_PORTS:
            self.accept_connections(name)

    def accept_connections(self, name: str) -> None:
        self.listeners[name] = socket.create_server((self.script.address, SERVER_PORTS[name]))
        asyncio.get_running_loop().add_reader(self.listeners[name].fileno(), self._accept, name)

    def refuse_connections(self, name: str) -> None:
        if listener := self.listeners.pop(name, None):
            asyncio.get_running_loop().remove_reader(listener.fileno())
            listener.close()

    def ignore_connections(self, name: str) -> None:
        """Fills the accept queue, so that the kernel drops SYNs."""
        listener = self.listeners[name]
        asyncio.get_running_loop().remove_reader(listener.fileno())
        listener.listen(0)
        socket.create_connection(listener.getsockname()).close()

    def stop(self, name: str, action: str) -> None:
        self.refuse_connections(name)
        for connection in self.connections:
            if connection.server == name:
                connection.wire.act(action)

    def _accept(self, name: str) -> None:
        sock, _ = self.listeners[name].accept()
        connection = Connection(name, Wire(sock))
        self.connections.append(connection)
        self.script.spawn(self._serve(connection))

    async def _serve(self, connection: Connection) -> None:
        wire = connection.wire
        with suppress(Ended):
            if self.scenario.get("send-proxy") == "send-proxy-v2":
                prefix = await wire.read_exactly(PROXY_V2_PREFIX_SIZE)
                await wire.read_exactly(int.from_bytes(prefix[-2:]))
            elif "send-proxy" in self.scenario:
                await wire.read_until(b"\r\n")
            await wire.secure(self.scenario.get("back"), is_server=True)

            if uses_http2(self.scenario, "back"):
                await Http2(wire, lambda stream: self.script.spawn(self._handle(stream, connection))).run()
            else:
                while True:
                    await self._handle(Http1(wire), connection)

        await asyncio.sleep(STEP / 2)
        if wire.end:
            wire.act("close")

    async def _handle(self, channel: Channel, connection: Connection) -> None:
        request = await channel.read_head()
        if "sec-websocket-key" in request:
            await channel.send_head(upgrade_response(request))
            return

        connection.requests += 1
        if role_of(request) == "main":
            await self._handle_main(channel, connection, request)
            return
        if role_of(request) == "neighbour":
            await asyncio.sleep(NEIGHBOUR_DELAY)
        if await self._respond(channel, connection, request, traits={}):
            self._close(channel)

    async def _handle_main(self, channel: Channel, connection: Connection, request: Head) -> None:
        """Only the first attempt shows the scenario's behaviour, so that a retry can succeed."""
        is_retry = bool(self.arrivals)
        traits = {} if is_retry else self.scenario
        self._record_arrival(channel, connection)

        upload = messages.content(self.scenario, "main", "upload")
        place = "retry" if is_retry else "server"
        reading = self.script.spawn(messages.receive(self.script, channel, request, upload, place))
        if traits.get("answer") != "early":
            if "expect" in request:
                await channel.send_head({":status": "100"})
            await reading

        await self.script.enter("waiting")
        must_close = await self._respond(channel, connection, request, traits)
        if must_close and not reading.done():
            # A close with unread data would send a reset, which races with the response (RFC 9112 9.6).
            channel.pipe.act("shut")
        await reading
        if must_close:
            self._close(channel)

    def _record_arrival(self, channel: Channel, connection: Connection) -> None:
        script = self.script
        if not self.arrivals:
            script.pipes["server"] = channel.pipe
            script.watched["server"] = channel.pipe
            script.record("closing", "server", "reused", "yes" if connection.requests > 1 else "no")
        elif "upload" in self.scenario and "retry-on" not in self.scenario:
            script.record("invariant", "server", "post-twice", "yes")
        self.arrivals.append(connection.server)
        script.record("outcome", "server", "arrivals", ",".join(self.arrivals))

    async def _respond(self, channel: Channel, connection: Connection, request: Head, traits: Scenario) -> bool:
        """Returns whether the response has announced a close."""
        body = messages.content(self.scenario, role_of(request), "download")
        head = response_head(request, traits, len(body)) | {"server": connection.server}
        await messages.send(self.script, channel, head, body, role_of(request))

        must_close = "connection" in head and isinstance(channel, Http1)
        # Which side closes first is a race.
        if must_close and self.script.watched.get("server") is channel.pipe and not channel.pipe.end:
            del self.script.watched["server"]
        return must_close

    def _close(self, channel: Channel) -> None:
        channel.pipe.act("close")
        raise Ended("self")


def role_of(request: Head) -> str:
    return request[":path"].rpartition("/")[2]


def response_head(request: Head, traits: Scenario, length: int) -> Head:
    head = {":status": "503" if traits.get("answer") == "503" else "200", "content-type": "text/plain"}
    framing = traits.get("framing")
    if framing == "chunked":
        head["transfer-encoding"] = "chunked"
    elif framing != "eof":
        head["content-length"] = str(length)
    if framing in ("last", "eof") or request.get("connection") == "close":
        head["connection"] = "close"
    return head


def upgrade_response(request: Head) -> Head:
    digest = hashlib.sha1((request["sec-websocket-key"] + WEBSOCKET_GUID).encode()).digest()
    accept = base64.b64encode(digest).decode()
    return {":status": "101", "connection": "upgrade", "upgrade": "websocket", "sec-websocket-accept": accept}
