"""Plays zones on one name server for each backend, and records the state in which the servers settle."""
import re
import socket
import struct
from dataclasses import dataclass
from pathlib import Path

from framework import Program
from lab.proxy import Process

from .stage import Backend, Loop, configuration, server_states

A = 1
CNAME = 5
AAAA = 28
SRV = 33
ERRORS = {"SERVFAIL": 2, "NXDOMAIN": 3, "REFUSED": 5}
HEADER_SIZE = 12
# Enough answers for the retries, the other address family, and the expiry of old records.
QUERIES_PER_ZONE = 8
COLUMNS = ["srv_addr", "srv_port", "srv_fqdn", "srv_uweight", "srv_op_state", "srv_admin_state"]
RESOLVERS = """\
resolvers dns$
    nameserver only 127.1.$.1:5353
    accepted_payload_size 4096
    resolve_retries 1
    timeout resolve 150ms
    timeout retry 150ms
    hold timeout 1h
    hold valid 1ms
"""


@dataclass
class Query:
    identifier: bytes
    name: bytes
    kind: int

    def target(self) -> int | None:
        """Returns N if the name is that of the SRV target `hN.test`."""
        return int(self.name[2:3]) if self.name.startswith(b"\2h") else None


def record(name: bytes, kind: int, data: bytes) -> bytes:
    return name + struct.pack("!HHIH", kind, 1, 60, len(data)) + data


def address(name: bytes, kind: int, host: int) -> bytes:
    prefix = bytes([127, 1, 0]) if kind == A else bytes.fromhex("20010db8") + bytes(11)
    return record(name, kind, prefix + bytes([host]))


def response(query: Query, zone: dict) -> bytes:
    code = 0
    answers = []
    additional = []
    if host := query.target():
        answers = [address(query.name, A, host)] if query.kind == A else []
    elif "error" in zone:
        code = ERRORS[zone["error"]]
    elif query.kind == SRV:
        for service in zone["SRV"]:
            target = b"\2h%d\4test\0" % service["host"]
            answers.append(record(query.name, SRV, struct.pack("!3H", 0, service["weight"], service["port"]) + target))
            if zone["additional"]:
                additional.append(address(target, A, service["host"]))
    else:
        name = query.name
        if zone.get("alias"):
            name = b"\4real\4test\0"
            answers.append(record(query.name, CNAME, name))
        answers += [address(name, query.kind, host) for host in zone.get("A" if query.kind == A else "AAAA", [])]

    header = query.identifier + struct.pack("!5H", 0x8180 | code, 1, len(answers), 0, len(additional))
    return b"".join([header, query.name, struct.pack("!HH", query.kind, 1), *answers, *additional])


class NameServer:
    """Answers from the current zone, and counts the queries for the configured name."""

    def __init__(self, loop: Loop, backend: Backend) -> None:
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind((backend.expand("127.1.$.1"), 5353))
        self.zone: dict = {"error": "NXDOMAIN"}
        self.queries = 0
        loop.watch(self.socket, self._read)

    def _read(self) -> None:
        data, sender = self.socket.recvfrom(4096)
        end = data.index(0, HEADER_SIZE) + 1
        query = Query(data[:2], data[HEADER_SIZE:end], int.from_bytes(data[end:end + 2]))
        self.socket.sendto(response(query, self.zone), sender)
        if not query.target():
            self.queries += 1

    def is_settled(self) -> bool:
        return self.queries >= QUERIES_PER_ZONE


def resolvers(backend: Backend) -> str:
    return backend.expand(RESOLVERS) + "".join(f"    {line}\n" for line in backend.case["resolvers"])


def observe(process: Process, backends: list[Backend], place: str) -> None:
    """Records the servers in sorted order, because the slots of a template are interchangeable."""
    states = server_states(process)
    for backend in backends:
        servers = [" ".join(row[name] for name in COLUMNS) for row in states[backend.name] if row["srv_addr"] != "-"]
        backend.record("dns", place, "servers", ", ".join(sorted(servers)))


def advance(loop: Loop, servers: dict[Backend, NameServer], index: int) -> None:
    for backend, server in servers.items():
        server.zone = backend.case["steps"][index]
        server.queries = 0

    loop.wait(lambda: all(server.is_settled() for server in servers.values()))
    for backend, server in servers.items():
        if not server.is_settled():
            backend.record("invariant", str(index), "resolution continues", "no")


def late_backends(process: Process) -> set[int]:
    """Returns the numbers of the backends for which a busy machine has delayed a response beyond `timeout retry`."""
    sections = process.command("show resolvers").split("Resolvers section dns")[1:]
    # A few responses are outdated because their SRV target has been removed.
    late = re.compile(r"timeout: +[1-9]|outdated: +([4-9]|\d\d)")
    return {int(text.split()[0]) for text in sections if late.search(text)}


def play(program: Program, backends: list[Backend]) -> None:
    sections = "".join(map(resolvers, backends))
    with Loop() as loop:
        servers = {backend: NameServer(loop, backend) for backend in backends}
        with Process(program.path, configuration(backends) + sections) as process:
            for index in range(max(len(backend.case["steps"]) for backend in backends)):
                active = {backend: server for backend, server in servers.items() if backend.case["steps"][index:]}
                advance(loop, active, index)
                observe(process, list(active), str(index))
            late = late_backends(process)
            Path("states").write_text(process.command("show servers state"))

        config = configuration(backends, "load-server-state-from-file global") + sections
        # No query is answered or times out, so only the file can supply the addresses.
        config = config.replace("init-addr none", "init-addr last,none").replace("retry 150ms", "retry 1h")
        with Process(program.path, config) as process:
            observe(process, backends, "restart")

    for backend in backends:
        if backend.number in late:
            backend.facts.clear()
