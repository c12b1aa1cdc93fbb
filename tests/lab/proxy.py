"""The runtime API, and a proxy that runs for the length of a block."""
import contextlib
import csv
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path

from .processes import is_idle
from .sockets import Address, exchange
from .waits import wait_until

TIMEOUT_SECONDS = 60


def command(address: str | Path | Address, text: str, timeout: float = TIMEOUT_SECONDS) -> str:
    """Sends a runtime command to a Unix or TCP socket, and returns the reply."""
    return exchange(address, f"{text}\n".encode(), timeout).decode("latin1")


class NotStarted(Exception):
    """The program exited during its start. The message is its standard error."""


class Process:
    """A program that runs NAME.cfg until the end of a `with` block.

    The configuration must have `stats socket unix@NAME.sock level admin`. Waits end with `TimeoutError`.
    """

    def __init__(self, program: str, config: str, name: str = "haproxy", arguments: Sequence[str] = ()) -> None:
        self.name = name
        Path(f"{name}.cfg").write_text(config)
        Path(f"{name}.sock").unlink(missing_ok=True)

        words = [program, "-db", "-f", f"{name}.cfg", *arguments]
        with open(f"{name}.out", "wb") as output, open(f"{name}.err", "wb") as errors:
            self.child = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=output, stderr=errors)
        self.pid = self.child.pid

        try:
            wait_until(self._responds, "the admin socket")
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
        wait_until(lambda: is_idle([self.pid]), "an idle proxy")

    def reload(self) -> bool:
        """Reloads lb in place, and returns whether that succeeded."""
        start = len(self.errors())
        self.child.send_signal(signal.SIGUSR2)
        wait_until(lambda: "Loading " in self.errors()[start:] or not self.is_running(), "the reload")
        self.wait_until_idle()
        return "Loading success" in self.errors()[start:]

    def is_running(self) -> bool:
        return self.child.poll() is None

    def command(self, text: str) -> str:
        return command(f"{self.name}.sock", text)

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
