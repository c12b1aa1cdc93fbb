"""One user of a part: an address with its connections, and the rules that excuse their failures."""
import itertools
import socket
import time

import network
from connection import TIMEOUT_SECONDS, Connection, Sighting, symptom
from lab.http1 import Http1
from lab.http2 import Http2
from lab.http3 import Http3
from lab.messages import HOST
from lab.waits import until
from nodes import Nodes
from part import Part
from scenario import ANYCAST

EXCUSED = "excused"
PROMPT_SECONDS = 5  # the time within which a connection to a dead node must end
MAX_STREAMS = 100


class User:
    def __init__(self, nodes: Nodes, part: Part, number: int) -> None:
        self.nodes = nodes
        self.part = part
        self.number = number
        self.address = part.address(number)
        self.turns = itertools.count(number) if part.roams else itertools.repeat(0)
        self.sightings: list[Sighting] = []
        self.idle: Connection | None = None
        self.excused_after: list[float] = []  # seconds from a node's death to the end of a connection

    def open_socket(self, kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
        turn = next(self.turns)
        addresses = self.part.scenario.addresses
        address = addresses[turn % len(addresses)]
        opened = socket.socket(socket.AF_INET, kind)
        try:
            if address == ANYCAST:
                if not (routes := until(self.nodes.announcers, TIMEOUT_SECONDS)):
                    raise TimeoutError
                opened.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, network.route_mark(routes[turn % len(routes)]))
            if kind == socket.SOCK_STREAM:
                opened.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            opened.settimeout(TIMEOUT_SECONDS)
            opened.bind((self.address, 0))
            opened.connect((address, self.part.port))
        except OSError:
            opened.close()
            raise
        return opened

    def http1(self) -> Connection:
        return Connection(Http1(self.open_socket()), self.sightings)

    def http2(self) -> Connection:
        return Connection(Http2(self.open_socket(), "http"), self.sightings)

    def http3(self) -> Connection:
        return Connection(Http3(self.open_socket(socket.SOCK_DGRAM), HOST), self.sightings)

    def session(self) -> Connection:
        connection = self.http1()
        connection.upgrade()
        return connection

    def once(self, path: str, method: str = "GET") -> str:
        """Sends a request on a new connection, and returns its status or symptom."""
        try:
            with self.http1() as connection:
                return connection.request(path, method).status
        except OSError as error:
            return symptom(error)

    def reuse(self, path: str, is_http3: bool) -> str:
        """Sends a request on the idle connection, or on a new one if that has been closed."""
        connection, self.idle = self.idle, None
        began = time.monotonic()
        try:
            if not connection or not connection.is_reusable():
                connection = None
                connection = self.http3() if is_http3 else self.http1()
            status = connection.request(path).status
        except OSError as error:
            if not connection:
                return symptom(error)
            # A browser repeats a request that was declined, or that met the orderly close of its idle QUIC connection.
            may_repeat = isinstance(error, ConnectionAbortedError) or (is_http3 and connection.client.is_closing and connection.opened < began)
            outcome = EXCUSED if may_repeat else self.judge(connection, error, began)
            return self.once(path) if outcome == EXCUSED else outcome
        self.idle = connection
        return status

    def close_idle(self) -> None:
        if self.idle:
            self.idle.client.close()
        self.idle = None

    def burst(self, path: str, count: int, is_http3: bool) -> list[str]:
        """Sends requests at once. Like a browser, it repeats on a new connection those that the proxy declines."""
        statuses: list[str] = []
        for _ in range(count // MAX_STREAMS + 4):
            if len(statuses) < count:
                with self.http3() if is_http3 else self.http2() as connection:
                    responses = connection.burst(path, min(MAX_STREAMS, count - len(statuses)))
                statuses += [response.status for response in responses]
        return statuses + ["declined"] * (count - len(statuses))

    def time_of_death(self, connection: Connection) -> float | None:
        """Returns when the connection's node has died."""
        for outage in self.nodes.outages:
            is_affected = connection.address in outage.vips if connection.node is None else connection.node == outage.node
            if outage.is_death and is_affected and outage.time > connection.opened - 0.1:
                return outage.time
        return None

    def judge(self, connection: Connection, error: Exception, since: float = 0) -> str:
        """Names a connection's failure, which is excused if its node has died and it has ended promptly."""
        if not (died := self.time_of_death(connection)):
            return f"{symptom(error)} on {connection.node}"
        seconds = time.monotonic() - max(died, since)
        if seconds > PROMPT_SECONDS or symptom(error) == "hangs":
            return f"hangs on dead {connection.node} for {seconds:.1f} s"
        self.excused_after.append(seconds)
        return EXCUSED

    def probe(self, session: Connection) -> str:
        """Checks a session. One whose node has died must end although its client only waits."""
        died = self.time_of_death(session)
        is_overdue = died and not session.client.is_readable(died + PROMPT_SECONDS - time.monotonic())
        try:
            return session.echo()
        except OSError as error:
            return f"hangs on dead {session.node}" if is_overdue else self.judge(session, error, time.monotonic())
