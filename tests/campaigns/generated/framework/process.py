"""A running proxy and its admin socket."""
import contextlib
import csv
import os
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path

from .generator import Program

TIMEOUT_SECONDS = 60


class NotStarted(Exception):
    """The program exited during its start. The message is its standard error."""


class Process:
    """A program that runs NAME.cfg until the end of a `with` block.

    The configuration must have `stats socket unix@NAME.sock level admin`. Waits end with `TimeoutError`.
    """

    def __init__(self, program: Program, config: str, name: str = "haproxy", arguments: Sequence[str] = ()) -> None:
        self.name = name
        Path(f"{name}.cfg").write_text(config)
        Path(f"{name}.sock").unlink(missing_ok=True)

        command = [program.path, "-db", "-f", f"{name}.cfg", *arguments]
        with open(f"{name}.out", "wb") as output, open(f"{name}.err", "wb") as errors:
            self.child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=errors)
        self.pid = self.child.pid

        try:
            wait_until(self._responds)
        except BaseException:
            self.kill()
            raise

    def __enter__(self) -> "Process":
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    def _responds(self) -> bool:
        if not self.is_running():
            raise NotStarted(self.errors())
        with contextlib.suppress(OSError):
            return bool(self.command("show version"))
        return False

    def wait_until_idle(self) -> None:
        """Waits until every thread sleeps, and so has handled its input, however busy the machine is."""
        wait_until(lambda: is_idle(self.pid))

    def reload(self) -> bool:
        """Reloads lb in place, and returns whether that succeeded."""
        start = len(self.errors())
        self.child.send_signal(signal.SIGUSR2)
        wait_until(lambda: "Loading " in self.errors()[start:] or not self.is_running())
        self.wait_until_idle()
        return "Loading success" in self.errors()[start:]

    def is_running(self) -> bool:
        return self.child.poll() is None

    def command(self, text: str) -> str:
        """Sends a runtime command, and returns the reply."""
        with socket.socket(socket.AF_UNIX) as admin:
            admin.settimeout(TIMEOUT_SECONDS)
            admin.connect(f"{self.name}.sock")
            admin.sendall(text.encode() + b"\n")
            with admin.makefile("rb") as reply:
                return reply.read().decode("latin1")

    def statistics(self, selection: str = "") -> list[dict[str, str]]:
        """Returns the rows of `show stat`."""
        reply = self.command(f"show stat {selection}")
        return list(csv.DictReader(reply.removeprefix("# ").splitlines()))

    def output(self) -> str:
        """Returns the standard output so far. Call `stop` first to get every log line."""
        return Path(f"{self.name}.out").read_bytes().decode("latin1")

    def errors(self) -> str:
        return Path(f"{self.name}.err").read_bytes().decode("latin1")

    def stop(self) -> None:
        """Sends SIGTERM, and waits for the exit."""
        self.child.terminate()
        try:
            self.child.wait(TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired as error:
            raise TimeoutError("the program ignores SIGTERM") from error

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()


def is_idle(pid: int) -> bool:
    """Returns whether no thread of a process is running, ready to run, or waiting for the disk."""
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with open(f"/proc/{pid}/task/{thread}/stat", "rb", buffering=0) as status:
                if re.search(rb"\) [RD] ", status.read(64)):
                    return False
    return True


def wait_until(condition: Callable[[], bool]) -> None:
    started = time.monotonic()
    while not condition():
        elapsed = time.monotonic() - started
        if elapsed > TIMEOUT_SECONDS:
            raise TimeoutError
        time.sleep(0.001 + elapsed / 4)


def write_certificate(path: str, common_name: str = "example.com") -> None:
    """Writes a self-signed certificate and its key into one file."""
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes".split()
    command += ["-subj", f"/CN={common_name}", "-keyout", path, "-out", path]
    subprocess.run(command, capture_output=True, check=True)
