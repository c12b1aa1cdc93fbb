"""Changes of one server's state, from each source and with each balancing algorithm."""
import contextlib
import functools
import socket
import struct
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from loads import TIMEOUT, Failure

from .proxy import ORIGIN, Proxy
from .steps import Cycle, Job, Scenario, Step, constant, with_requests

MOCKS, CHECK_PORT, AGENT_PORT, DNS_PORT = "127.0.3.1", 81, 82, 53
CHECKED_ID, AGENT_ID, RESOLVED_ID = 20001, 20002, 20003


@dataclass(frozen=True)
class Algorithm:
    lines: str
    # A static algorithm accepts only the weights 0 % and 100 %.
    is_dynamic: bool = True
    is_in_haproxy: bool = True

    def changes(self) -> Cycle:
        """Returns commands that change the server `app/last`, and restore it."""
        states = (f"set server app/last state {state}" for state in ("drain", "maint", "ready"))
        return constant(*states, f"set weight app/last {'200%' if self.is_dynamic else '0%'}", "set weight app/last 100%")


# The other hashing algorithms differ from `uri` only in their key.
ALGORITHMS = {
    "roundrobin": Algorithm("balance roundrobin"),
    "static-rr": Algorithm("balance static-rr", is_dynamic=False),
    "leastconn": Algorithm("balance leastconn"),
    "first": Algorithm("balance first"),
    "random": Algorithm("balance random"),
    "map-based": Algorithm("balance uri", is_dynamic=False),
    "consistent": Algorithm("balance uri\nhash-type consistent"),
    "bounded": Algorithm("balance uri\nhash-type consistent\nhash-balance-factor 150"),
    "ewma": Algorithm("balance ewma", is_in_haproxy=False),
}


def farm(algorithm: Algorithm, size: int, weight: int) -> str:
    """Returns a backend whose requests each open a connection, so that their cost does not depend on the pools."""
    return f"""default_backend app
backend app
{algorithm.lines}
option http-server-close
http-reuse never
default-server weight {weight}
server-template s {size - 1} {ORIGIN}:80
server last {ORIGIN}:80
"""


def expect(server_id: int, status: str) -> Callable[[Proxy], None]:
    """Returns a check that a change has had its effect."""
    def verify(proxy: Proxy) -> None:
        actual = proxy.command(f"show stat app 4 {server_id}").splitlines()[1].split(",")[17]
        if not actual.startswith(status):
            raise Failure(f"server {server_id} is {actual} instead of {status}")

    return verify


class Responder:
    """The target of a health check or an agent check. The check waits, at no cost, until a step responds."""

    def __init__(self, stack: contextlib.ExitStack, port: int, server_id: int) -> None:
        self.stack, self.server_id = stack, server_id
        self.listener = stack.enter_context(socket.create_server((MOCKS, port)))
        self.listener.settimeout(TIMEOUT)
        self.pending: list[socket.socket] = []

    def accept(self, proxy: Proxy) -> None:
        self.pending.append(self.stack.enter_context(self.listener.accept()[0]))
        proxy.wait()

    def step(self, name: str, response: str, status: str) -> Step:
        def respond(_proxy: Proxy, _turn: int) -> None:
            self.pending.pop().sendall(response.encode())

        return Step(name, Job.CONSTANT, respond, self.accept, expect(self.server_id, status))


class Nameserver:
    """Leaves each query unanswered until a step responds."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.socket = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        self.socket.bind((MOCKS, DNS_PORT))
        self.socket.settimeout(TIMEOUT)
        self.pending: list[tuple[bytes, tuple[str, int]]] = []

    def receive(self, proxy: Proxy) -> None:
        self.pending.append(self.socket.recvfrom(512))
        proxy.wait()

    def step(self, name: str, address: str | None, status: str) -> Step:
        """Returns a step that responds with an address, or with NXDOMAIN (RFC 1035, section 4.1)."""
        def respond(_proxy: Proxy, _turn: int) -> None:
            query, client = self.pending.pop()
            question = query[12:query.index(0, 12) + 5]
            header = query[:2] + struct.pack("!5H", 0x8180 if address else 0x8183, 1, bool(address), 0, 0)
            answer = struct.pack("!3HIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address) if address else b""
            self.socket.sendto(header + question + answer, client)

        return Step(name, Job.CONSTANT, respond, self.receive, expect(RESOLVED_ID, status))


WATCHED_SERVERS = f"""option httpchk
timeout check 1h
server checked {ORIGIN}:80 id {CHECKED_ID} check addr {MOCKS} port {CHECK_PORT} inter 30ms rise 1 fall 1
server advised {ORIGIN}:80 id {AGENT_ID} agent-check agent-addr {MOCKS} agent-port {AGENT_PORT} agent-inter 30ms
server resolved app.test:80 id {RESOLVED_ID} resolvers mock init-addr none
resolvers mock
nameserver mock {MOCKS}:{DNS_PORT}
resolve_retries 1
timeout resolve 30ms
timeout retry 1h
hold valid 1ms
hold nx 1ms
"""


def start(algorithm: Algorithm, stack: contextlib.ExitStack, lb: Path, size: int) -> tuple[Proxy, list[Cycle]]:
    check, agent = Responder(stack, CHECK_PORT, CHECKED_ID), Responder(stack, AGENT_PORT, AGENT_ID)
    nameserver = Nameserver(stack)
    proxy = Proxy(stack, lb, farm(algorithm, size, 1) + WATCHED_SERVERS, settings="dns-accept-family ipv4")
    proxy.open_clients()
    cycles = [
        algorithm.changes(),
        [
            check.step("a failed check", "HTTP/1.0 500 Error\r\n\r\n", "DOWN"),
            check.step("a passed check", "HTTP/1.0 200 OK\r\n\r\n", "UP"),
        ],
        [agent.step("an agent's drain", "drain\n", "DRAIN"), agent.step("an agent's ready", "ready\n", "no check")],
        [nameserver.step("a DNS answer", ORIGIN, "no check"), nameserver.step("NXDOMAIN", None, "MAINT")],
    ]
    return proxy, [with_requests(cycle) for cycle in cycles]


SCENARIOS = {
    f"balance-{name}": Scenario(f"Servers with `{'`, `'.join(one.lines.splitlines())}`", functools.partial(start, one))
    for name, one in ALGORITHMS.items()
}
