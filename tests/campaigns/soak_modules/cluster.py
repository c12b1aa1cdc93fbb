"""The LAN and its three lb nodes, each in a network namespace. Paths are relative to the run's directory."""

import contextlib
import os
import shutil
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

from lab import namespaces, proxy
from lab.processes import family, spawn
from lab.waits import wait_until

SOURCES = Path(__file__).resolve().parent
VIP = "10.79.0.100"
# The address of the clients and of all servers.
HOST = "10.79.0.9"
STEP_TIMEOUT = 90


class Failure(Exception):
    """An unexpected result of a request or command."""


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise Failure(f"expected {expected!r:.200}, got {actual!r:.200}")


def run(*command: object) -> bytes:
    result = subprocess.run([str(word) for word in command], capture_output=True, timeout=STEP_TIMEOUT)
    if result.returncode != 0:
        raise Failure(f"{' '.join(result.args)}: {(result.stdout + result.stderr).decode()}")
    return result.stdout


def wait_for(what: str, condition: Callable[[], object]) -> None:
    wait_until(condition, what, STEP_TIMEOUT, interval=0.25, backoff=0, ignoring=(OSError,))


def create_lan() -> None:
    namespaces.isolate()
    # Without an address of its own, a bridge changes it whenever a port with a lower one is added.
    namespaces.ip("link add lan address 02:00:00:00:00:09 up type bridge")
    namespaces.ip(f"address add {HOST}/24 dev lan")


class Node:
    def __init__(self, number: int) -> None:
        self.name = f"lb{number}"
        self.directory = Path(self.name).resolve()
        shutil.copytree(SOURCES / "node", self.directory)
        shutil.copy("servers.crt", self.directory)
        (self.directory / "lb").symlink_to("../lb-a")
        (self.directory / "data").mkdir(0o700)
        run("./lb-a", "cluster", "keygen", "keys", self.name)
        for name in ("ca", self.name):
            shutil.copy(f"keys/{name}.pem", self.directory / "data")

        owner = subprocess.Popen(["unshare", "--net", "sleep", "infinity"]).pid
        wait_for("a namespace", lambda: not os.path.samefile(f"/proc/{owner}/ns/net", "/proc/self/ns/net"))
        self.enter = ["nsenter", "--net", f"--target={owner}"]
        run("ip", "link", "add", self.name, "up", "master", "lan", "type", "veth", "peer", "eth0", "netns", owner)
        run(*self.enter, "ip", "address", "add", f"10.79.0.{number}/24", "dev", "eth0")
        for interface in ("lo", "eth0"):
            run(*self.enter, "ip", "link", "set", interface, "up")

    def start(self) -> None:
        run("ip", "link", "set", self.name, "up")
        options = ["-W", "-S", "unix@master.sock", "-L", self.name, "-f", "haproxy.cfg"]
        environment = {**os.environ, "NODE": self.name, "DOCROOT": str(SOURCES / "servers")}
        command = [*self.enter, str(self.directory / "lb"), *options]
        self.master = spawn(command, f"{self.name}.log", cwd=self.directory, env=environment)

    def command(self, line: str, path: str = "admin.sock") -> str:
        return proxy.command(f"{self.name}/{path}", line, STEP_TIMEOUT).strip()

    def field(self, command: str, name: str) -> str:
        """Returns the value of the line `name: value` in a command's response."""
        return self.command(command).partition(f"\n{name}: ")[2].partition("\n")[0]

    def worker(self) -> int:
        return int(self.field("show info", "Pid"))

    def replace_file(self, name: str, content: bytes) -> None:
        staged = self.directory / "staged"
        staged.write_bytes(content)
        staged.replace(self.directory / name)

    def reload(self, new_worker: bool) -> None:
        before = self.worker()
        if new_worker:
            # Another file at the binary's path is an upgrade, which needs no change to the shared configuration.
            link = self.directory / "lb"
            other = "../lb-b" if link.readlink().name == "lb-a" else "../lb-a"
            link.unlink()
            link.symlink_to(other)
        response = self.command("reload", "master.sock")
        if not response.startswith("Success=1") or (self.worker() != before) != new_worker:
            raise Failure(f"reload of {self.name} with {new_worker=}: {response}")

    def crash_worker(self) -> None:
        os.kill(self.worker(), signal.SIGKILL)
        self.master.wait(STEP_TIMEOUT)

    def crash_machine(self) -> None:
        """Cuts the link before it kills the processes, so that peers and clients receive no reset."""
        run("ip", "link", "set", self.name, "down")
        for pid in family(self.master.pid):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self.master.wait(STEP_TIMEOUT)
