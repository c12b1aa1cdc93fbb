"""Helpers of the benchmark scripts in this directory."""
import contextlib
import ctypes
import glob
import os
import re
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

TARGET: Path = Path(__file__).resolve().parents[3] / "target"
ROUNDS: int = int(os.environ.get("LB_ROUNDS", "7"))
CLONE_NEWNET: int = 0x40000000
CPUS: list[int] = sorted(os.sched_getaffinity(0))
PROXY_CPU, LOAD_CPU = CPUS[-1], CPUS[0]


def absolute(path: str) -> Path:
    return Path(path).resolve()


def scaled(size: int) -> int:
    """Returns the size of a workload, which `report --smoke` reduces."""
    return max(1, size // 20) if os.environ.get("LB_SMOKE") else size


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def isolate_network() -> None:
    """Moves this thread and its future children to a new network namespace that has only loopback."""
    if ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
        sys.exit("cannot create a network namespace; run this as root")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    Path("/proc/sys/net/core/somaxconn").write_text("16000")


def start(
    stack: contextlib.ExitStack, cpu: int | str, port: int, *command: object, host: str = "127.0.0.1"
) -> subprocess.Popen[bytes]:
    """Starts a server on one CPU, or on a comma-separated list of them, and waits until it listens."""
    process = subprocess.Popen(["taskset", "-c", str(cpu), *map(str, command)], stderr=subprocess.DEVNULL)
    stack.callback(process.wait)
    stack.callback(process.terminate)
    for _ in range(1200):
        with contextlib.suppress(OSError), socket.create_connection((host, port)):
            return process
        if process.poll() is not None:
            break
        time.sleep(0.05)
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


def lifetime_cpu_time(pid: int, members: list[int] | None = None) -> int:
    """Like `cpu_time`, but includes the children that have exited, such as the old worker after a reload.

    The kernel rounds their time to 10 ms. `members` saves the search for a family that has not changed.
    """
    def reaped() -> int:
        return sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]))

    while True:
        ticks = reaped()
        running = sum(cpu_time(member, False) for member in members) if members else cpu_time(pid)
        if reaped() == ticks:
            return running + ticks * 10**9 // os.sysconf("SC_CLK_TCK")


def is_running(pids: list[int]) -> bool:
    """Returns whether a thread of the processes is on a CPU, or waits for one or for the disk."""
    for pid in pids:
        # A process or a thread can end at any time.
        with contextlib.suppress(OSError):
            for thread in os.listdir(f"/proc/{pid}/task"):
                with open(f"/proc/{pid}/task/{thread}/stat", "rb", buffering=0) as stat:
                    if stat.read(64).rpartition(b") ")[2][:1] in (b"R", b"D"):
                        return True
    return False


def wait_until_idle(pids: list[int], pause: float = 0.001) -> None:
    """Waits until the processes have been asleep at two checks in a row, `pause` seconds apart."""
    deadline, checks = time.monotonic() + 60, 0
    while checks < 2:
        if time.monotonic() > deadline:
            raise TimeoutError("the proxy stays busy")
        time.sleep(pause)
        checks = 0 if is_running(pids) else checks + 1


def wait_for_old_worker(pid: int, processes: int) -> list[int]:
    """Waits until a proxy is idle after a reload, with its usual number of `processes`. Returns them."""
    deadline = time.monotonic() + 60
    while len(members := family(pid)) > processes:
        if time.monotonic() > deadline:
            raise TimeoutError("the old worker does not exit")
        time.sleep(0.02)
    wait_until_idle(members, 0.02)
    return members


def user_time(pid: int) -> float:
    """Returns the nanoseconds that a process and its descendants have run in user mode, which the kernel only samples."""
    ticks = family_total(pid, lambda member: int(Path(f"/proc/{member}/stat").read_text().rpartition(")")[2].split()[11]))
    return ticks * 1e9 / os.sysconf("SC_CLK_TCK")


def resident_memory(pid: int, field: str = "Pss") -> int:
    """Returns the bytes that a process and its descendants keep in memory. Shared pages count once."""
    def read(member: int) -> int:
        report = Path(f"/proc/{member}/smaps_rollup").read_text()
        return 1024 * sum(map(int, re.findall(rf"^{field}: +(\d+)", report, re.M)))

    return family_total(pid, read)
