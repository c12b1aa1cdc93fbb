"""Clients with their habits, and scanners."""
import asyncio
import contextlib
import itertools
import ssl
from collections.abc import Callable
from dataclasses import replace
from random import Random

from lab.async_clients import (
    Connection, Datagrams, Endpoint, Grpc, Http1, Http2, Http3, Lines, Request, Response, StreamResetError, WebSocket,
)
from records import SERVED, Attempt
from sites import ADDRESS, LONGEST_WAIT_SECONDS, Route, Site, client_address
from wishes import Wish

MAX_REDIRECTS = 8
RETRY_SECONDS = 1.5  # the least mean pause after a failure
FAILURES = (OSError, EOFError, ValueError, StreamResetError, asyncio.LimitOverrunError)
PAUSE_SECONDS = {"steady": 1.2, "scanners": 1.5, "sparse": 6, "logins": 2.4, "cancels": 3.5, "uploads": 1, "polls": 0.5}  # means
BY_PROTOCOL: dict[str, type[Connection]] = {
    "http1": Http1, "http2": Http2, "http3": Http3, "grpc": Grpc, "websocket": WebSocket, "tcp": Lines, "passthrough": Lines,
    "udp": Datagrams, "fastcgi": Http1,
}


def endpoint_of(site: Site, route: Route, source: str, certificate: str | None = None) -> Endpoint:
    return Endpoint((ADDRESS, route.port), source, site.has_tls or site.protocol == "passthrough", "ca.pem", certificate)


class Visitor:
    def __init__(self, site: Site, route: Route, number: int, random: Random) -> None:
        self.site = site
        self.route = route
        self.number = number
        self.random = random
        self.endpoint = endpoint_of(site, route, client_address(number), "valid.pem" if site.has_client_certificates else None)
        self.habit = "steady"
        self.connection: Connection | None = None
        self.uses = 0

    def adopt_habit(self) -> None:
        if self.number in self.site.habitual_clients:
            self.habit = self.site.habit

    async def visit(self, clock: Callable[[], float], attempts: list[Attempt]) -> None:
        await asyncio.sleep(self.random.uniform(0, PAUSE_SECONDS[self.habit]))
        for number in itertools.count():
            start = clock()
            outcome = await self.attempt(number)
            attempts.append(Attempt(self.number, start, clock(), outcome))
            self.uses += 1
            if self.uses >= self.site.requests_per_connection or outcome != SERVED:
                self.disconnect()
            pause = max(PAUSE_SECONDS[self.habit], 0 if outcome == SERVED else RETRY_SECONDS)
            await asyncio.sleep(pause * self.random.uniform(0.5, 1.5))

    async def attempt(self, number: int) -> str:
        wait = self.random.uniform(2, LONGEST_WAIT_SECONDS)
        wish = Wish(self.route.name, self.number, number, int(1000 * wait) if self.habit == "polls" else 0)
        request = Request(wish.path, self.habit != "logins", wait if self.habit == "uploads" else 0)
        try:
            async with asyncio.timeout(self.site.patience + wish.hold_ms / 1000 + request.upload_seconds):
                if self.habit == "cancels":
                    for _ in range(self.random.randint(1, 2)):
                        await self.cancel(Request(replace(wish, hold_ms=800).path))
                response = await self.follow(request)
        except TimeoutError:
            return "timeout"
        except ConnectionRefusedError:
            return "refused"
        except ssl.SSLError:
            return "TLS error"
        except FAILURES:
            return "broken"
        if response.status != "200":
            return response.status
        return SERVED if response.body == wish.content else "wrong content"

    async def cancel(self, request: Request) -> None:
        """Sends a request, and loses interest before its response, as a search does while its user types."""
        connection = await self.connect()
        try:
            async with asyncio.timeout(self.random.uniform(0.1, 0.3)):
                await connection.exchange(request)
        except TimeoutError:
            if not connection.is_multiplexed:
                self.disconnect()
        except FAILURES:
            self.disconnect()

    async def follow(self, request: Request) -> Response:
        """Answers a challenge, and follows redirects."""
        for _ in range(MAX_REDIRECTS):
            response = await self.send(request)
            if response.is_challenge and not request.has_credentials:
                request = replace(request, has_credentials=True)
            elif "location" in response.fields and self.site.protocol not in ("grpc", "websocket"):
                request = replace(request, path=response.fields["location"])
            else:
                break
        return response

    async def send(self, request: Request) -> Response:
        """Repeats a request once if a kept connection turns out to be closed, as browsers and connection pools do."""
        kept = self.connection
        connection = await self.connect()
        try:
            return await connection.exchange(request)
        except (ConnectionError, EOFError):
            if connection is not kept:
                raise
        self.disconnect()
        return await (await self.connect()).exchange(request)

    async def connect(self) -> Connection:
        if self.connection and self.connection.is_open() and self.connection.endpoint == self.endpoint:
            return self.connection
        self.disconnect()
        connection = BY_PROTOCOL[self.site.protocol](self.endpoint)
        await connection.open()
        self.connection = connection
        return connection

    def disconnect(self) -> None:
        if self.connection:
            self.connection.close()
        self.connection = None
        self.uses = 0


async def probe(protocol: str, endpoint: Endpoint, method: str, random: Random) -> None:
    if method == "paths":
        connection = BY_PROTOCOL[protocol](endpoint)
        await connection.open()
        with contextlib.closing(connection):
            for _ in range(5):
                await connection.exchange(Request(random.choice(("/.env", "/wp-login.php", "/shop/admin", "/api/v1"))))
    elif protocol in ("udp", "http3"):
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_datagram_endpoint(asyncio.DatagramProtocol, (endpoint.source, 0), endpoint.address)
        transport.sendto(random.randbytes(40))
        transport.close()
    else:
        reader, writer = await asyncio.open_connection(*endpoint.address, local_addr=(endpoint.source, 0))
        with contextlib.closing(writer):
            if method == "noise":
                writer.write(random.randbytes(40) + b"\r\n\r\n")
                await reader.read(1000)


async def scan(site: Site, random: Random) -> None:
    """Probes the site from one or many addresses. A scanner wants nothing that the site offers, so it keeps no record."""
    methods = random.sample(("ports", "noise", "paths"), random.randint(1, 3))
    sources = random.choice((1, 3, 50))
    while True:
        method = random.choice(methods)
        source = f"127.66.0.{random.randint(1, sources)}"
        endpoint = endpoint_of(site, random.choice(site.routes), source)
        pause = asyncio.create_task(asyncio.sleep(1 if method == "paths" else 0.25))
        with contextlib.suppress(*FAILURES):
            async with asyncio.timeout(0.5):
                await probe(site.protocol, endpoint, method, random)
        await pause
