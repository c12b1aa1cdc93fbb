"""Runs lb on one node, and operates it as the manual describes."""

import contextlib
import json
import os
import signal
import socket
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from formats import CLUSTER_PORT, CONFIG, HTTP_PORT, TLS_PORT
from lab import processes, sockets
from lab.waits import retry
from model import Outcome

# Only a failing run waits this long, in seconds.
TIMEOUT = 90

T = TypeVar("T")


class Failure(Exception):
    """A difference between lb and the model."""


def wait(check: Callable[[], T], timeout: float = TIMEOUT) -> T:
    """Repeats `check` until it raises no error, and returns its result."""
    try:
        return retry(check, (Failure, OSError), timeout)
    except OSError as error:
        raise Failure(str(error)) from error


def exchange(address: Path | sockets.Address, request: str) -> str:
    return sockets.exchange(address, request.encode(), TIMEOUT).decode(errors="replace").replace("\r\n", "\n")


@dataclass
class Revision:
    """An entry of `lb cluster history`."""

    number: int
    state: str

    @property
    def is_accepted(self) -> bool:
        return self.state in ("current", "replaced")

    @property
    def is_on_trial(self) -> bool:
        return self.state == "on-trial"


class Client:
    """A run of `lb cluster`."""

    def __init__(self, words: list[str], process: subprocess.Popen[bytes], log: Path) -> None:
        self.words = words
        self.process = process
        self.log = log

    def is_running(self) -> bool:
        return self.process.poll() is None

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def outcome(self) -> Outcome | None:
        """Waits for the exit. Returns None if the client reports none of the model's outcomes."""
        try:
            code = self.process.wait(TIMEOUT)
        except subprocess.TimeoutExpired:
            raise Failure("the command does not end") from None
        output = self.output()
        verdicts = [line for line in output.splitlines() if line.startswith("Version ")]
        if code == 0 and verdicts:
            return Outcome.UNCHANGED if "already" in verdicts[0] else Outcome.ACCEPTED
        if code == 1 and "Rolled back version" in output:
            return Outcome.ROLLED_BACK
        if code == 1 and "Nothing was changed" in output:
            return Outcome.REFUSED
        return None


class Machine:
    """The directory and the processes of one node."""

    def __init__(self, program: Path, directory: Path, address: str) -> None:
        self.program = program
        self.directory = directory
        self.address = address
        self.environment = {**os.environ, "OWN": address, "LB_CONFIG": str(directory / CONFIG)}
        self.log = directory.with_suffix(".log")
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        words = ["-W", "-db", "-L", self.directory.name, "-f", CONFIG, "-S", str(self.directory / "master.sock")]
        self.process = processes.spawn([self.program, *words], self.log, cwd=self.directory, env=self.environment, process_group=0)

    def crash(self) -> None:
        if self.process is None:
            return
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        self.process = None
        wait(self.check_closed)

    def check_closed(self) -> None:
        """Fails while a killed worker, which can outlive its monitor, still has its sockets."""
        for port in CLUSTER_PORT, HTTP_PORT, TLS_PORT:
            socket.create_server((self.address, port)).close()

    def command(self, line: str, socket_name: str = "admin.sock") -> str:
        return exchange(self.directory / socket_name, line + "\n")

    def history(self) -> list[Revision]:
        """Returns what `lb cluster history --json` prints, oldest first, without the cost of a process."""
        response = self.command("show cluster history json")
        try:
            revisions = [Revision(entry["version"], entry["state"]) for entry in json.loads(response)]
        except ValueError:
            raise Failure(f"the history is unavailable: {response}") from None
        return sorted(revisions, key=lambda revision: revision.number)

    def installed_version(self) -> int:
        response = self.command("show cluster config json")
        try:
            # A cluster reports no push before its first version.
            pushed = json.loads(response)["pushed"]
            return int(pushed["runs"]) if pushed else 0
        except ValueError:
            raise Failure(f"the version is unavailable: {response}") from None

    def spawn_client(self, words: list[str], log: Path) -> Client:
        """Starts `lb cluster` with these arguments."""
        words = ["cluster", *words]
        return Client(words, processes.spawn([self.program, *words], log, cwd=self.directory, env=self.environment), log)
