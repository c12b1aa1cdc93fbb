"""Starts processes, and reads their state and resources from /proc."""
import argparse
import contextlib
import glob
import os
import re
import resource
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

from .waits import attempts


@contextlib.contextmanager
def scratch_directory() -> Iterator[None]:
    """Runs a block in a temporary directory, independently of the machine's openssl.cnf and its soft limit on files."""
    # An exception stops the child processes, which the default action would leave running.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    os.environ["OPENSSL_CONF"] = os.devnull
    with tempfile.TemporaryDirectory(prefix="lb-lab.") as directory, contextlib.chdir(directory):
        yield


def executable(name: str) -> str:
    """Returns the absolute path of a program from the command line."""
    if not (path := shutil.which(name)):
        raise argparse.ArgumentTypeError(f"{name} is not an executable")
    return os.path.abspath(path)


def spawn(command: Sequence[str | Path], log: str | Path, **options: Any) -> subprocess.Popen[bytes]:
    """Starts a program without input, and appends its output to `log`."""
    with open(log, "ab") as output:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, **options)


def start(
    stack: contextlib.ExitStack, cpu: int | str, port: int, *command: object, host: str = "127.0.0.1"
) -> subprocess.Popen[bytes]:
    """Starts a server on one CPU, or on a comma-separated list of them, and waits until it listens."""
    process = subprocess.Popen(["taskset", "-c", str(cpu), *map(str, command)], stderr=subprocess.DEVNULL)
    stack.callback(process.wait)
    stack.callback(process.terminate)
    for _ in attempts(60, interval=0.05, backoff=0):
        with contextlib.suppress(OSError), socket.create_connection((host, port)):
            return process
        if process.poll() is not None:
            break
    raise ChildProcessError(f"{command[0]} does not listen")


def family(pid: int) -> list[int]:
    """Returns a process and its descendants."""
    children: list[str] = []
    for path in glob.glob(f"/proc/{pid}/task/*/children"):
        # A thread can end at any time.
        with contextlib.suppress(OSError):
            children += Path(path).read_text().split()
    return [pid, *(member for child in children for member in family(int(child)))]


def family_total(pid: int, read: Callable[[int], int]) -> int:
    """Sums a figure over a process and its descendants, except those that end meanwhile, as scripts do."""
    total = read(pid)
    for descendant in family(pid)[1:]:
        with contextlib.suppress(OSError):
            total += read(descendant)
    return total


def cpu_time(pid: int, with_children: bool = True) -> int:
    """Returns the nanoseconds that a process has run, including its threads that have ended."""
    def read(member: int) -> int:
        # The kernel's clock ID for the CPU time of another process, as in clock_getcpuclockid(3).
        return time.clock_gettime_ns(~member << 3 | 2)

    return family_total(pid, read) if with_children else read(pid)


def resident_memory(pid: int, field: str = "Pss") -> int:
    """Returns the bytes that a process and its descendants keep in memory. Shared pages count once."""
    def read(member: int) -> int:
        report = Path(f"/proc/{member}/smaps_rollup").read_text()
        return 1024 * sum(map(int, re.findall(rf"^{field}: +(\d+)", report, re.M)))

    return family_total(pid, read)


def read_threads(pids: Iterable[int], file_name: str) -> Iterator[tuple[int, bytes]]:
    """Yields the ID of each thread with the start of one of its files. Threads and processes may end meanwhile."""
    for pid in pids:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            for thread in os.listdir(f"/proc/{pid}/task"):
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    with open(f"/proc/{pid}/task/{thread}/{file_name}", "rb", buffering=0) as file:
                        yield int(thread), file.read(128)


def is_idle(pids: Iterable[int]) -> bool:
    """Returns whether no thread but the caller's is running, ready to run, or waiting for the disk."""
    own_thread = threading.get_native_id()
    states = (text.rpartition(b") ")[2][:1] for thread, text in read_threads(pids, "stat") if thread != own_thread)
    return all(state not in (b"R", b"D") for state in states)
