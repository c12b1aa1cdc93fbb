"""What all families of cases share: addresses, the configuration, the event loop and the view of the servers."""
import re
import selectors
import socket
import time
from collections import defaultdict
from collections.abc import Callable

from framework import Case, Facts, Key
from lab.proxy import Process

TIMEOUT_SECONDS = 30
FRONTEND = ("127.0.0.1", 8000)
HEAD = """\
global
    nbthread 1
    maxconn 1900
    node here
    max-spread-checks 1ms
    stats socket unix@haproxy.sock level admin
    stats timeout 1h
    server-state-file states
    log stdout len 4096 format short local0
defaults
    mode http
    log global
    timeout connect 1h
    timeout client 1h
    timeout server 1h
    timeout check 1h
    timeout queue 1ms
frontend front
    bind 127.0.0.1:8000
    no log
    http-request set-src hdr(x-source)
    use_backend %[hdr(x-backend)]
"""
STATE_COLUMNS = """
    srv_id srv_addr srv_op_state srv_admin_state srv_uweight srv_iweight srv_check_status srv_check_result
    srv_check_health srv_check_state srv_agent_state bk_f_forced_id srv_f_forced_id srv_fqdn srv_port srvrecord
    srv_use_ssl srv_check_port srv_check_addr srv_agent_addr srv_agent_port
""".split()

Row = dict[str, str]


class Backend:
    """A case with its number in the batch. In cases and facts, `$` stands for that number.

    The backend's name is `be$`, and server `sN` has the addresses `127.*.$.N`. Where an address is hashed, it
    must be the same in every batch: it is then `127.1.0.N`, and the backend's source address holds the number.
    """

    def __init__(self, number: int, case: Case) -> None:
        self.number = number
        self.name = f"be{number}"
        self.case = case
        self.facts: Facts = {}

    def expand(self, text: str) -> str:
        return text.replace("$", str(self.number))

    def record(self, layer: str, place: str, name: str, value: str) -> None:
        value = value.replace(self.name, "be$")
        # lb describes a refused connection as HAProxy 3.5 does.
        value = value.replace("ECONNREFUSED returned by OS (Connection refused)", "Connection refused")
        self.facts[Key(layer, place, name)] = re.sub(r"(127\.[1-9]\.)[1-9]\d*", r"\1$", value)

    def record_row(self, layer: str, place: str, row: Row, columns: list[str]) -> None:
        """Stores a row as one fact, which is much cheaper than a fact for each column."""
        self.record(layer, place, "row", "\t".join([f"{name}={row[name]}" for name in columns]))


def section(case: Case) -> str:
    lines = case["settings"] + [" ".join([server["line"], *server["options"]]) for server in case["servers"]]
    return "backend be$\n" + "".join(f"    {line}\n" for line in lines)


def configuration(backends: list[Backend], defaults: str = "") -> str:
    head = HEAD.replace("defaults\n", f"defaults\n    {defaults}\n")
    return head + "".join(backend.expand(section(backend.case)) for backend in backends)


def owner(connection: socket.socket) -> tuple[str, str]:
    """Returns the names of the backend and the server for which a mock has accepted a connection."""
    *_, backend, server = connection.getsockname()[0].split(".")
    if backend == "0":
        backend = connection.getpeername()[0].split(".")[2]
    return f"be{backend}", f"s{server}"


def server_states(process: Process) -> dict[str, list[Row]]:
    """Returns the rows of `show servers state` by backend."""
    _, header, *lines = process.command("show servers state").strip().splitlines()
    columns = header.split()[1:]
    rows = defaultdict(list)
    for line in lines:
        row = dict(zip(columns, line.split()))
        rows[row["be_name"]].append(row)
    return rows


def log_lines(process: Process) -> dict[str, list[str]]:
    """Stops the program, and returns its log by backend."""
    process.stop()
    lines = defaultdict(list)
    for line in process.output().split("\n"):
        if name := re.search(r"\bbe\d+", line):
            lines[name[0]].append(re.sub(r", check duration: \d+ms", "", line))
    return lines


def receive(connection: socket.socket) -> bytes:
    """Reads once. A reset counts as the end of the stream."""
    try:
        return connection.recv(65536)
    except ConnectionError:
        return b""


class Loop:
    """Calls a function whenever its socket is readable, and closes all sockets at the end of a `with` block."""

    def __init__(self) -> None:
        self.selector = selectors.DefaultSelector()

    def __enter__(self) -> "Loop":
        return self

    def __exit__(self, *_: object) -> None:
        for key in list(self.selector.get_map().values()):
            self.close(key.fileobj)
        self.selector.close()

    def watch(self, connection: socket.socket, on_readable: Callable[[], object]) -> None:
        self.selector.register(connection, selectors.EVENT_READ, on_readable)

    def listen(self, port: int, on_accept: Callable[[socket.socket], object]) -> None:
        listener = socket.create_server(("", port), backlog=4096)
        self.watch(listener, lambda: on_accept(listener.accept()[0]))

    def close(self, connection: socket.socket) -> None:
        self.selector.unregister(connection)
        connection.close()

    def drain(self, seconds: float = 0) -> None:
        """Handles events for the given time, and then those that are pending."""
        end = time.monotonic() + seconds
        while events := self.selector.select(end - time.monotonic()):
            for key, _ in events:
                key.data()

    def wait(self, condition: Callable[[], object], pause: float = 0.002) -> bool:
        """Handles events until the condition holds. Returns false if it never does."""
        started = time.monotonic()
        while not condition():
            elapsed = time.monotonic() - started
            if elapsed > TIMEOUT_SECONDS:
                return False
            self.drain(pause + elapsed / 4)
        return True
