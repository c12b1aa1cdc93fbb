"""The steps that users and the operator take. Each public method is a step, and returns what is compared."""
import contextlib
import csv
import re
import ssl
import subprocess
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import Future, wait
from datetime import datetime

import commands
import pki
from config import Kind
from connection import Connection
from events import FAILOVER_SECONDS
from lab.http1 import Http1
from lab.sockets import tls_context
from lab.waits import background, sleep_until, until
from scenario import MACHINES
from servers import FILE, Servers
from table_parts import KEYS_PER_REQUEST
from user import EXCUSED, PROMPT_SECONDS, User

Outcome = str | dict[str, int] | None

PACE_SECONDS = 0.04  # between the requests of a slow client
CHECK_SECONDS = 1  # the time within which checks find out a server's health, and resolvers a change in DNS
SURVEY_REQUESTS = 4 * len(MACHINES)  # `roundrobin` is uneven for a while after a server has joined
SAMPLES = 40  # the banned numbers that a step tries
SERVER_FIELDS = ("name", "addr", "port", "op_state", "uweight", "use_ssl", "check_addr", "check_port", "agent_addr", "agent_port")


class Steps:
    """The steps of one user, with the state that passes from one to the next."""

    def __init__(self, user: User, servers: Servers) -> None:
        self.user = user
        self.nodes = user.nodes
        self.part = user.part
        self.servers = servers
        self.slow_path = f"/slow/{self.part.name}/{user.number}"
        self.cookies: dict[str, str] = {}
        self.machine: Outcome = None  # the server of the last visit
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

    def try_frontend(self) -> Outcome:
        """After `shutdown frontend`, HAProxy's master keeps the port open. A hang therefore counts as a refusal."""
        with contextlib.suppress(ConnectionRefusedError, TimeoutError), self.user.http1() as connection:
            connection.client.socket.settimeout(3)
            return connection.request("/").status
        return "closed"

    def new_cookie(self) -> Outcome:
        with self.user.http1() as connection:
            return connection.request("/").header("set-cookie")

    def come_back(self, *usable: str) -> Outcome:
        """Visits again. The machine that a new user gets differs even between two HAProxys, so it is not compared."""
        previous, self.machine = self.machine, self.visit("/")
        if self.machine not in usable:
            return f"reaches {self.machine}"
        return f"moves from {previous} to {self.machine}" if previous in usable and previous != self.machine else "ok"

    def survey(self) -> Outcome:
        """Returns the machines among which one node balances requests."""
        with self.user.http2() as connection:
            responses = connection.burst("/survey", SURVEY_REQUESTS)
        if len(responses) < SURVEY_REQUESTS:
            return EXCUSED  # the node has begun to drain
        return " ".join(sorted({response.body.decode() if response.status == "200" else response.status for response in responses}))

    def write(self, path: str) -> Outcome:
        """Sends a request that changes what all users get, and gives the change the time to reach other active nodes."""
        outcome = self.user.once(path)
        if self.part.scenario.has_several_active_nodes:
            time.sleep(self._lag())
        return {outcome: 1}

    def ban_numbers(self, first: int, count: int) -> Outcome:
        return self._request_all([f"/mark?{number}" for number in range(first, first + count, KEYS_PER_REQUEST)])

    def try_numbers(self, first: int, count: int, tolerance: float) -> Outcome:
        """Tries some of the numbers. If all but the share `tolerance` are admitted or denied, all count as such."""
        outcomes = self._request_all([f"/?{number}" for number in range(first, first + count, count // SAMPLES)])
        usual = max(outcomes, key=outcomes.__getitem__)
        return {usual: SAMPLES} if outcomes.keys() == {"200", "403"} and outcomes[usual] >= (1 - tolerance) * SAMPLES else outcomes

    def wait_for_entries(self, count: int) -> Outcome:
        """Waits for the entries to reach all nodes, because they may have been written faster than a link carries them."""
        def has_all(node: str) -> bool:
            return bool(re.search(rf"table: {self.part.name},.* used:{count}$", self.nodes.command(node, "show table") or "", re.MULTILINE))

        until(lambda: all(map(has_all, self.nodes.names)), 60, interval=0.5)
        return None

    def authenticate(self, certificate: str) -> Outcome:
        if not self.tls_context:
            with tempfile.NamedTemporaryFile("w", buffering=1) as file:
                file.write(pki.expand(certificate))
                self.tls_context = tls_context(certificate=file.name)
        opened = self.user.open_socket()
        with contextlib.suppress(ssl.SSLError, ConnectionError):
            with Connection(Http1(self.tls_context.wrap_socket(opened)), self.user.sightings) as connection:
                return {connection.request("/").status: 1}
        return {"ended": 1}

    def stapled_response(self) -> Outcome:
        """Returns the validity of a handshake's OCSP response. Python's `ssl` cannot request one."""
        address = f"{self.part.scenario.vips[0]}:{self.part.port}"
        client = ["openssl", "s_client", "-status", "-connect", address]
        output = subprocess.run(client, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=30, check=False).stdout
        updates = [datetime.strptime(text, "%b %d %X %Y") for text in re.findall(r"(?:This|Next) Update: (.*) GMT", output)]
        return f"valid for {(updates[1] - updates[0]).days} days" if updates else "none"

    def handshake(self, version: str, habit: str) -> Outcome:
        if not self.tls_context:
            self.tls_context = tls_context()
            self.tls_context.maximum_version = ssl.TLSVersion[version]
        session = self.tls_session if habit == "returning" else None

        stream = self.tls_context.wrap_socket(self.user.open_socket(), server_hostname="site.test", session=session)
        with Connection(Http1(stream), self.user.sightings) as connection:
            connection.request("/")
            if habit == "new":
                return "certificate " + pki.subject(stream.getpeercert(True) or b"")
            self.tls_session = stream.session
            return "resumed" if stream.session_reused else "full handshake"

    def health(self, server: str, is_healthy: bool) -> Outcome:
        check = f"/health/{self.part.name}", server
        if is_healthy:
            self.servers.unhealthy.discard(check)
        else:
            self.servers.unhealthy.add(check)
        return self.settle()

    def publish(self, *machines: str) -> Outcome:
        self.servers.names.machines[self.part.name] = list(machines)
        return self.settle()

    def settle(self) -> Outcome:
        """Waits in ten pieces, so that a stall of the whole machine uses up only one."""
        for _ in range(10):
            time.sleep((CHECK_SECONDS + self._lag()) / 10)
        return None

    def command(self, where: str, *lines: str) -> Outcome:
        """Returns the responses. A command responds once it is in force, so the next step follows at once."""
        time.sleep(self._lag())  # the command follows the user's requests, also on another node
        outcome = commands.send(self.nodes, where, list(lines))
        if self.nodes.kind is Kind.KEEPALIVED:
            time.sleep(self._lag())
        return outcome

    def set_slot(self, machine: str, verb: str) -> Outcome:
        """Enables or disables the slot of a `server-template` that the machine has on the holder."""
        slots = [server["name"] for server in self._servers() if server["addr"] == MACHINES[machine]]
        if len(slots) != 1:
            return f"{machine} has the slots {slots}"
        return self.command("holder", f"{verb} server {self.part.name}/{slots[0]}")

    def server_state(self) -> Outcome:
        return "; ".join(" ".join(f"{field}={server[field]}" for field in SERVER_FIELDS) for server in self._servers())

    def session_limits(self) -> Outcome:
        rows = csv.DictReader(self._show("show stat").splitlines())
        return " ".join(f"{row['svname']}={row['slim']}" for row in rows if row["# pxname"] == self.part.name and row["svname"] != "BACKEND")

    def process_setting(self, field: str) -> Outcome:
        return " ".join(line for line in self._show("show info").splitlines() if line.startswith(f"{field}:"))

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

    def count_survivors(self) -> Outcome:
        """Returns how many sessions stay open after the operator has ended them."""
        return {"open": sum(not session.client.is_readable(PROMPT_SECONDS) for session in self.sessions)}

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

    def _show(self, line: str) -> str:
        """Returns the holder's response. A holder that stops meanwhile has a successor."""
        def query() -> str | None:
            node = self.nodes.holder()
            return None if node in self.nodes.away else self.nodes.command(node, line)

        return until(query, 20) or ""

    def _servers(self) -> list[dict[str, str]]:
        lines = self._show(f"show servers state {self.part.name}").strip().replace("srv_", "").replace("# ", "").splitlines()
        return list(csv.DictReader(lines[1:], delimiter=" "))

    def _request_all(self, paths: list[str]) -> dict[str, int]:
        outcomes = Counter(self.user.reuse(path, is_http3=False) for path in paths)
        self.user.close_idle()
        return dict(sorted(outcomes.items()))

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
