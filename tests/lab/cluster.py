"""A cluster, or one lb without a cluster, on a LAN of network namespaces. The caller must be `namespaces.contained`."""
import contextlib
import functools
import json
import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, TypeVar

from . import http1, namespaces, processes, sockets
from .messages import HOST, Message
from .proxy import command
from .waits import retry, wait_until

T = TypeVar("T")
WORK = Path("/run/lab")
CONFIG = "haproxy.cfg"
CLIENTS = "10.80.0.9"
VIP = "10.80.0.100"
CLUSTER_PORT = 7000
SERVER_PORT = 8000
# Only a failing run waits this long.
TIMEOUT_SECONDS = 60
# Parts of the errors after which the manual allows a command to be repeated.
REPEATABLE_ERRORS = ("Not committed", "safe to repeat")


class Failure(Exception):
    """A difference between lb and what the test expects."""


class Node:
    """A machine that runs lb in a directory of its own. Its log also records what the test has done to it."""

    def __init__(self, program: str, number: int) -> None:
        self.program = program
        self.name = f"n{number}"
        self.address = f"10.80.0.{number}"
        self.directory = WORK / self.name
        self.log = WORK / f"{self.name}.log"
        self.traffic_log = WORK / f"{self.name}-traffic.log"
        self.environment = {"PATH": os.environ["PATH"], "LB_CONFIG": str(self.directory / CONFIG)}
        self.process: subprocess.Popen[bytes] | None = None

    def write(self, files: dict[str, str]) -> None:
        """Replaces the files that differ."""
        self.directory.mkdir(parents=True, exist_ok=True)
        for name, text in files.items():
            path = self.directory / name
            if not path.exists() or path.read_text() != text:
                draft = WORK / f"{self.name}.draft"
                draft.touch(0o600)
                draft.write_text(text)
                draft.replace(path)

    def note(self, text: str) -> None:
        with self.log.open("a") as log:
            print(f"--- {time.strftime('%T')} {text}", file=log)

    def spawn(self, *words: str, log: Path | None = None) -> subprocess.Popen[bytes]:
        line = namespaces.command_on(self.name, *words)
        return processes.spawn(line, log or self.log, cwd=self.directory, env=self.environment, process_group=0)

    def start(self) -> None:
        self.note("start")
        self.traffic_log.touch()
        words = [self.program, "-W", "-db", "-L", self.name, "-f", CONFIG, "-S", str(self.directory / "master.sock")]
        self.process = self.spawn("sh", "-c", 'exec "$@" >>"$0"', str(self.traffic_log), *words)

    def wait_until_started(self) -> None:
        def responds() -> str:
            if not self.process or self.process.poll() is not None:
                raise Failure(f"{self.name} does not start: {self.log.read_text(errors='replace')[-300:]}")
            return self.command("show version")

        wait_until(responds, f"the start of {self.name}", TIMEOUT_SECONDS, interval=0.05, ignoring=(OSError,))

    def send_signal(self, number: signal.Signals) -> None:
        """Sends SIGKILL to all of lb's processes, and any other signal to the monitor."""
        if self.process:
            self.note(number.name)
            (os.killpg if number is signal.SIGKILL else os.kill)(self.process.pid, number)

    def wait_until_stopped(self) -> None:
        if self.process:
            self.process.wait(TIMEOUT_SECONDS)
            self.process = None
        # A killed worker can outlive its monitor.
        with namespaces.visiting(self.name):
            retry(lambda: socket.create_server((self.address, CLUSTER_PORT)).close(), (OSError,), TIMEOUT_SECONDS)

    def reload(self) -> None:
        self.note("reload")
        response = command(self.directory / "master.sock", "reload")
        if "Success=1" not in response:
            raise Failure(f"{self.name} does not reload: {response}")

    def command(self, line: str) -> str:
        return command(self.directory / "admin.sock", line)

    def query(self, line: str) -> Any:
        """Returns the JSON form of a command's response."""
        response = self.command(f"{line} json")
        try:
            return json.loads(response)
        except ValueError:
            raise Failure(f"{self.name} responds to '{line}' with {response!r}") from None

    def weights(self, backend: str) -> dict[str, int]:
        """Returns the weight of each server, which clients would need many requests to measure."""
        rows = [line.split() for line in self.command(f"show servers state {backend}").splitlines()]
        return {row[3]: int(row[7]) for row in rows if row[1:2] == [backend]}

    def run(self, *words: str) -> None:
        """Runs `lb` with these arguments, and repeats it if an election is in the way."""
        def succeeds() -> bool:
            line = namespaces.command_on(self.name, self.program, *words)
            result = subprocess.run(line, cwd=self.directory, env=self.environment, stdin=subprocess.DEVNULL, text=True,
                                    stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=3 * TIMEOUT_SECONDS)
            report = f"'lb {' '.join(words)}' on {self.name} exits with {result.returncode}: {result.stdout.strip()}"
            self.note(report)
            if result.returncode and not any(error in result.stdout for error in REPEATABLE_ERRORS):
                raise Failure(report)
            return not result.returncode

        wait_until(succeeds, f"'lb {' '.join(words)}' on {self.name}", TIMEOUT_SECONDS, interval=0.5)


class Cluster:
    """Builds the machines, and moves the calling thread to that of the clients and servers. One node has no cluster."""

    def __init__(self, program: str, size: int, servers: dict[str, str]) -> None:
        """`servers` has the address of each HTTP server. Every response of a server is its name."""
        self.nodes = [Node(program, number) for number in range(1, size + 1)]
        WORK.mkdir()
        namespaces.build_lan({"clients": CLIENTS} | {node.name: node.address for node in self.nodes}, "clients", "10.81.0.0/16")
        namespaces.enter("clients")
        for name, address in servers.items():
            namespaces.ip(f"addr add {address}/24 dev eth0")
            sockets.serve((address, SERVER_PORT), functools.partial(respond, name))
        for node in self.nodes:
            node.write({"secret": "0123456789abcdef" * 2})

    def sections(self) -> str:
        """Returns the start of every node's configuration. Its timeouts suit a busy machine."""
        lines = ["nbthread 1", "maxconn 200", "stats socket unix@admin.sock level admin cluster-write"]
        if len(self.nodes) == 1:
            return section("global", [*lines, "shared-config restricted"])
        settings = [f"node {node.name} {node.address}:{CLUSTER_PORT}" for node in self.nodes]
        settings += [f"virtual-ip {VIP} interface eth0", "data-dir data", "secret-file secret", "election-timeout 500ms 1500ms"]
        return section("global", lines) + section("cluster edge", settings)

    def running(self) -> list[Node]:
        return [node for node in self.nodes if node.process]

    def start(self, *nodes: Node) -> None:
        for node in nodes:
            node.start()
        for node in nodes:
            node.wait_until_started()

    def stop(self, *nodes: Node, number: signal.Signals = signal.SIGTERM) -> None:
        for node in nodes:
            node.send_signal(number)
        for node in nodes:
            node.wait_until_stopped()

    def holder(self) -> Node:
        return wait(lambda: self._holder([node.query("show cluster") for node in self.running()]))

    def _holder(self, reports: list[Any]) -> Node:
        holders = [node for node, report in zip(self.running(), reports) if report["holds"]]
        if len(holders) != 1:
            raise Failure(f"{len(holders)} nodes hold the VIP")
        return holders[0]

    def settle(self) -> None:
        """Waits until the VIP has a holder, and every running node has applied the whole log and runs the last version."""
        def check() -> None:
            reports = [node.query("show cluster") for node in self.running()]
            last = max(report["last"] or 0 for report in reports)
            for node, report in zip(self.running(), reports):
                if not report["quorum"] or report["role"] not in ("leader", "follower") or report["applied"] != last:
                    raise Failure(f"{node.name} does not catch up: {node.command('show cluster')}")
                pushed = node.query("show cluster config")["pushed"]
                if pushed and (pushed["tried"] or pushed["runs"] != (pushed["version"] or 0)):
                    raise Failure(f"{node.name} does not run the last version: {node.command('show cluster config')}")
            self._holder(reports)

        if len(self.nodes) > 1:
            wait(check)

    def keep(self, destination: Path) -> None:
        """Saves the logs and files, with each running node's view of the cluster and of the runtime changes."""
        for node in self.running():
            for line in "show cluster status", "show cluster history", "show changes":
                with contextlib.suppress(OSError):
                    node.note(f"{line}\n{command(node.directory / 'admin.sock', line, timeout=5)}")
        shutil.rmtree(destination, ignore_errors=True)
        # Running programs delete files meanwhile.
        with contextlib.suppress(shutil.Error):
            shutil.copytree(WORK, destination, symlinks=True, ignore=shutil.ignore_patterns("*.sock*"))


def wait(check: Callable[[], T], timeout: float = TIMEOUT_SECONDS) -> T:
    """Repeats `check` until it raises neither a `Failure` nor an `OSError`, and returns its result."""
    return retry(check, (Failure, OSError), timeout)


def section(title: str, lines: Iterable[str]) -> str:
    return title + "\n" + "".join(f"    {line}\n" for line in lines)


def respond(name: str, connection: socket.socket) -> None:
    response = http1.encode(Message("HTTP/1.1 200 OK", body=name.encode(), framing="length"))
    with connection.makefile("rb") as stream:
        while True:
            http1.read_message(stream)
            connection.sendall(response)


def fetch(address: sockets.Address, paths: Iterable[str], source: str = "", timeout: float = 10) -> list[str]:
    """Requests the paths on one connection. Returns the body of each response with status 200, and else its status."""
    results = []
    with contextlib.ExitStack() as stack:
        stream = None
        for path in paths:
            if stream is None:
                connection = stack.enter_context(sockets.connect(address, timeout, source))
                stream = stack.enter_context(connection.makefile("rb"))
            connection.sendall(http1.encode(Message(f"GET {path} HTTP/1.1", [("Host", HOST)])))
            response = http1.read_message(stream)
            results.append(response.body.decode() if response.status == "200" else response.status)
            # A proxy may close the connection after an error.
            if response.status != "200" or response.header("connection") == "close":
                stream = None
    return results


def differences(name: str, actual: dict[str, object], expected: dict[str, object]) -> list[str]:
    return [f"{name} has {what} {actual[what]} instead of {value}" for what, value in expected.items() if actual[what] != value]
