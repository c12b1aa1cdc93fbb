"""Helpers of the benchmark scripts in this directory."""
import contextlib, os, re, socket, subprocess, sys, time
from pathlib import Path

TARGET: Path = Path(__file__).resolve().parents[3] / "target"
ROUNDS: int = 7
PROXY_CPU, LOAD_CPU = max(os.sched_getaffinity(0)), min(os.sched_getaffinity(0))


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def start(stack: contextlib.ExitStack, cpu: int, port: int, *command: object) -> subprocess.Popen:
    """Starts a server on one CPU and waits until it listens."""
    process = subprocess.Popen(["taskset", "-c", str(cpu), *map(str, command)], stderr=subprocess.DEVNULL)
    stack.callback(process.wait)
    stack.callback(process.terminate)
    for _ in range(1200):
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
            return process
        if process.poll() is not None:
            break
        time.sleep(0.05)
    sys.exit(f"{command[0]} does not listen")


def family(pid: int) -> list[int]:
    """Returns a process and its descendants."""
    children = [child for path in Path(f"/proc/{pid}/task").glob("*/children") for child in path.read_text().split()]
    return [pid, *(member for child in children for member in family(int(child)))]


def cpu_time(pid: int, with_children: bool = True) -> int:
    """Returns the nanoseconds that a process has run, including its threads that have ended."""
    # The kernel's clock ID for the CPU time of another process, as in clock_getcpuclockid(3).
    return sum(time.clock_gettime_ns(~member << 3 | 2) for member in (family(pid) if with_children else [pid]))


def resident_memory(pid: int) -> int:
    """Returns the bytes that a process and its descendants keep in memory. Shared pages count once."""
    reports = (Path(f"/proc/{member}/smaps_rollup").read_text() for member in family(pid))
    return sum(int(re.search(r"^Pss: +(\d+)", report, re.M)[1]) * 1024 for report in reports)
