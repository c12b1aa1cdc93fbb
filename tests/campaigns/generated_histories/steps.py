"""The steps that users and the operator take. Each public method is a step, and returns what is compared."""
import hashlib
import re
import ssl
import threading
import time
from collections import Counter
from concurrent.futures import Future, wait

from config import Kind
from connection import Connection
from events import FAILOVER_SECONDS
from lab.http1 import Http1
from lab.sockets import tls_context
from lab.waits import background, sleep_until
from servers import FILE, Servers
from user import EXCUSED, User

Outcome = str | dict[str, int] | None

PACE_SECONDS = 0.04  # between the requests of a slow client
CHECK_SECONDS = 1  # the time within which checks find out a server's health
OPERATOR_LOCK = threading.Lock()  # a proxy has only one certificate transaction at a time
TEMPORARY_REFUSAL = re.compile("Not committed|unknown|No ongoing|in use|stopping")


class Steps:
    """The steps of one user, with the state that passes from one to the next."""

    def __init__(self, user: User, servers: Servers) -> None:
        self.user = user
        self.nodes = user.nodes
        self.part = user.part
        self.servers = servers
        self.slow_path = f"/slow/{self.part.name}/{user.number}"
        self.cookies: dict[str, str] = {}
        self.sessions: list[Connection] = []
        self.jobs: list[Future[str]] = []
        self.stop = threading.Event()
        self.timer = 0.0, 0.0  # the start and the end of the step from which later ones measure their time
        self.tls_context: ssl.SSLContext | None = None
        self.tls_session: ssl.SSLSession | None = None

    def requests(self, manner: str, count: int, path: str) -> Outcome:
        user = self.user
        if manner in ("h2", "h3"):
            outcomes = user.burst(path, count, is_http3=manner == "h3")
        elif manner == "six":
            lanes = [background(lambda first: [user.once(path) for _ in range(first, count, 6)], lane) for lane in range(6)]
            outcomes = [outcome for lane in lanes for outcome in lane.result()]
        else:
            outcomes = []
            for _ in range(count):
                outcomes.append(user.once(path) if manner == "slow" else user.reuse(path, is_http3=manner == "h3-keep-alive"))
                time.sleep(PACE_SECONDS)
        return dict(sorted(Counter(outcomes).items()))

    def start_timer(self, count: int, path: str) -> Outcome:
        began = time.monotonic()
        self.user.burst(path, count, is_http3=False)
        self.timer = began, time.monotonic()
        return None

    def refresh_timer(self, earliest: float, latest: float) -> Outcome:
        """Uses the user's entry before it expires, without changing a value."""
        began, ended = self.timer
        sleep_until(ended + earliest)
        self.start_timer(1, "/refresh")
        if time.monotonic() > began + latest:
            self.timer = began, self.timer[1]
        return None

    def request_between(self, earliest: float, latest: float) -> Outcome:
        """Sends a request at an age of the timer at which its outcome is certain, unless an event has taken too long."""
        began, ended = self.timer
        sleep_until(ended + earliest)
        if time.monotonic() > began + latest:
            return EXCUSED
        outcome = self.user.once("/")
        if time.monotonic() > began + latest:
            self.timer = began, time.monotonic()  # the request has been counted
            return EXCUSED
        if "decay" in self.part.traits:
            self.timer = began, time.monotonic()
        return {outcome: 1}

    def visit(self, path: str) -> Outcome:
        headers = [("x-pick", path), ("x-user", self.user.address)]
        if self.cookies:
            headers.append(("Cookie", "; ".join(self.cookies.values())))
        with self.user.http1() as connection:
            response = connection.request(path, headers=headers)
        for cookie in response.values("set-cookie"):
            self.cookies[cookie.split("=")[0]] = cookie.split(";")[0]
        return response.body.decode() if response.status == "200" else response.status

    def handshake(self, version: str, habit: str) -> Outcome:
        if not self.tls_context:
            self.tls_context = tls_context()
            self.tls_context.maximum_version = ssl.TLSVersion[version]
        session = self.tls_session if habit == "returning" else None

        stream = self.tls_context.wrap_socket(self.user.open_socket(), server_hostname="site.test", session=session)
        with Connection(Http1(stream), self.user.sightings) as connection:
            connection.request("/")
            if habit == "new":
                return "certificate " + hashlib.sha256(stream.getpeercert(True) or b"").hexdigest()[:6]
            self.tls_session = stream.session
            return "resumed" if stream.session_reused else "full handshake"

    def health(self, server: str, is_healthy: bool) -> Outcome:
        check = f"/health/{self.part.name}", server
        if is_healthy:
            self.servers.unhealthy.discard(check)
        else:
            self.servers.unhealthy.add(check)
        time.sleep(CHECK_SECONDS + self._lag())
        return None

    def command(self, where: str, *lines: str) -> Outcome:
        """Sends the lines to one node of a cluster, or to every HAProxy, and repeats them while they are refused."""
        nodes = self.nodes
        time.sleep(self._lag())  # the command follows the user's requests, also on another node
        for _ in range(25):
            holder = nodes.holder()
            targets = sorted(set(nodes.names) - nodes.away, key=lambda node: (node == holder) != (where == "holder"))
            if nodes.kind is Kind.CLUSTER:
                targets = targets[:1]
            with OPERATOR_LOCK:
                replies = [nodes.command(node, nodes.with_certificates(line)) for node in targets for line in lines]
            if not any(reply is None or TEMPORARY_REFUSAL.search(reply) for reply in replies):
                time.sleep((CHECK_SECONDS if any(map(self._enables_failing_server, lines)) else 0.05) + self._lag())
                return None
            time.sleep(0.2)
        return f"refused: {replies}"

    def keep_open(self, manner: str, count: int) -> Outcome:
        """Keeps `count` sessions open, as a pool does, and returns how many it has."""
        for session in self.sessions[count:]:
            session.client.close()
        states = [self.user.probe(session) for session in self.sessions[:count]]
        self.sessions = [session for session, state in zip(self.sessions, states) if state == "ok"]

        attempts = []
        for _ in range(count - len(self.sessions)):
            attempts.append(background(self.user.session))
            if manner == "slow":
                wait(attempts)
                time.sleep(PACE_SECONDS)
        self.sessions += [attempt.result() for attempt in attempts if not attempt.exception()]
        return {"open": len(self.sessions), **Counter(state for state in states if state not in ("ok", EXCUSED))}

    def begin(self, kind: str) -> Outcome:
        self.jobs.append(background(self._post_steadily) if kind == "steady" else background(self._transfer, kind))
        return None

    def finish(self, _kind: str) -> Outcome:
        self.stop.set()
        return self.jobs.pop().result().replace(EXCUSED, "ok")

    def occupy(self, count: int) -> Outcome:
        if not self.jobs:
            self.timer = time.monotonic(), time.monotonic()
        self.jobs += [background(self.user.once, self.slow_path) for _ in range(count)]
        return None

    def peak(self) -> Outcome:
        """Returns how many requests the server has had at once. It still works on those of a node that has died."""
        failures = {job.result() for job in self.jobs} - {"200"}
        if any(outage.is_death and outage.time > self.timer[0] for outage in self.nodes.outages):
            return EXCUSED
        return {"at once": self.servers.peak[self.slow_path], **dict.fromkeys(failures, 1)}

    def _lag(self) -> float:
        return 0 if self.nodes.kind is Kind.SINGLE else self.part.scenario.lag

    def _enables_failing_server(self, line: str) -> bool:
        """A server that leaves maintenance is up until its next check, whose time differs even between two HAProxys."""
        found = re.fullmatch(r"set server \w+/(\w+) state (?:ready|drain)", line)
        return found is not None and (f"/health/{self.part.name}", found[1]) in self.servers.unhealthy

    def _post_steadily(self) -> str:
        problems = set()
        while not self.stop.wait(PACE_SECONDS):
            began = time.monotonic()
            outcome = self.user.once("/", "POST")
            # A lost SYN costs a second. A single proxy loses none, so only a busy machine can delay it.
            if outcome == "200" and time.monotonic() > began + 0.9 and self.nodes.kind is not Kind.SINGLE:
                outcome = "stalls"
            if outcome != "200" and not self._is_in_failover(began, outcome):
                problems.add(outcome)
        return " ".join(sorted(problems)) or "ok"

    def _is_in_failover(self, began: float, outcome: str) -> bool:
        for outage in self.nodes.outages:
            # A node that only pauses may reset nothing but the connections that were in their handshake.
            seconds = FAILOVER_SECONDS if outage.is_death or outcome == "stalls" else 0.05
            if outage.vips and -0.2 < began - outage.time < seconds:
                return True
        return False

    def _transfer(self, kind: str) -> str:
        user = self.user
        with user.http3() if kind == "h3-download" else user.session() if kind in ("quiet", "chatty") else user.http1() as connection:
            try:
                if kind.endswith("download"):
                    return "ok" if connection.request("/file").body == FILE else "wrong bytes"
                return self._order(connection) if kind == "order" else self._converse(connection, kind == "chatty")
            except OSError as error:
                return user.judge(connection, error)

    def _order(self, connection: Connection) -> str:
        """Sends a slow POST, which the server must run exactly once."""
        status = connection.request(self.slow_path, "POST").status
        runs = self.servers.arrivals[self.slow_path]
        return "ok" if (status, runs) == ("200", 1) else f"{status}, run {runs} times"

    def _converse(self, session: Connection, is_chatty: bool) -> str:
        while not self.stop.is_set():
            if (session.client.is_readable(PACE_SECONDS) or is_chatty) and session.echo() != "ok":
                return "wrong bytes"
        return self.user.probe(session)
