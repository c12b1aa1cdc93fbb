"""Samples the nodes' resources at the same point of every round, and detects growth."""

import os
import statistics
import subprocess
import time
from collections import defaultdict
from pathlib import Path

from cluster import Node
from lab.processes import family, resident_memory

# The permitted rise of the median from the second third of the samples to the last. In the first third, the
# cache and the allocator reach their working size. Threads for blocking calls come and go.
TOLERANCES = {"memory (KiB)": 1024, "descriptors": 4, "threads": 2, "processes": 0, "data (KiB)": 64}
MIN_ROUNDS = 3
RAFT_LOG = "log.redb"
# The permitted ratio of the Raft log's length to its peak usage. redb doubles the file whenever it finds no contiguous
# free space for a value, and a transaction needs room for both the old and the new pages.
MAX_LOG_OVERHEAD = 4


def used_bytes(path: Path) -> int:
    """Returns the file's length, or for the Raft log the size of the pages in use."""
    if path.name != RAFT_LOG:
        return path.stat().st_size
    # Two equal copies show that no transaction was written in the meantime.
    while (copy := path.read_bytes()) != path.read_bytes():
        time.sleep(0.05)
    return int(subprocess.check_output([os.environ["STORE_USAGE"]], input=copy))


def measure(node: Node) -> list[int]:
    """Returns the values in the order of `TOLERANCES`, summed over the node's processes."""
    pids = family(node.master.pid)
    return [
        resident_memory(node.master.pid, "Anonymous") // 1024,
        sum(len(os.listdir(f"/proc/{pid}/fd")) for pid in pids),
        sum(len(os.listdir(f"/proc/{pid}/task")) for pid in pids),
        len(pids),
        sum(map(used_bytes, (node.directory / "data").rglob("*"))) // 1024,
    ]


class Resources:
    def __init__(self) -> None:
        self.series: dict[tuple[str, str], list[int]] = defaultdict(list)
        self.peak_log_length = 0
        self.peak_log_usage = 0

    def sample(self, node: Node) -> str:
        """Records and describes the minimum of several readings, which leaves out requests in progress."""
        readings: list[list[int]] = []
        while len(readings) < 5:
            time.sleep(0.2)
            try:
                readings.append(measure(node))
            except (FileNotFoundError, ProcessLookupError):
                # A thread or temporary file has vanished during the reading.
                if node.master.poll() is not None:
                    raise
        values = {name: min(column) for name, column in zip(TOLERANCES, zip(*readings))}
        for name, value in values.items():
            self.series[node.name, name].append(value)
        raft_log = node.directory / "data" / RAFT_LOG
        self.peak_log_length = max(self.peak_log_length, raft_log.stat().st_size)
        self.peak_log_usage = max(self.peak_log_usage, used_bytes(raft_log))
        return f"{node.name}: " + ", ".join(f"{name} {value}" for name, value in values.items())

    def report(self) -> list[str]:
        """Prints the median of each third of the run, and returns the problems."""
        problems = []
        print(f"\n{'median':20}{'first third':>14}{'second third':>14}{'last third':>14}")
        for (node, name), values in self.series.items():
            if len(values) < MIN_ROUNDS:
                return ["too few rounds to measure growth"]
            third = len(values) // 3
            first, second, last = map(statistics.median_low, (values[:third], values[third:-third], values[-third:]))
            print(f"{node} {name:16}{first:14}{second:14}{last:14}")
            if last > second + TOLERANCES[name]:
                problems.append(f"{name} of {node} grew from {second} to {last}")
        print(f"{RAFT_LOG}: at most {self.peak_log_length // 1024} KiB long, and {self.peak_log_usage // 1024} KiB in use")
        if self.peak_log_length > MAX_LOG_OVERHEAD * self.peak_log_usage:
            problems.append(f"{RAFT_LOG} does not reuse its free pages")
        return problems
