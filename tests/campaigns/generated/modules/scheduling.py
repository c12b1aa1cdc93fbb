"""Reads from /proc whether threads are busy, and how long they have waited for a CPU."""
import contextlib
import os
import threading
import time
from collections.abc import Iterator

from framework.process import wait_until


def read_threads(pids: list[int], file_name: str) -> Iterator[tuple[int, bytes]]:
    """Yields the ID of each thread with one of its files. Threads and processes may end meanwhile."""
    for pid in pids:
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            for thread in os.listdir(f"/proc/{pid}/task"):
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    with open(f"/proc/{pid}/task/{thread}/{file_name}", "rb", buffering=0) as file:
                        yield int(thread), file.read(128)


def is_idle(pids: list[int]) -> bool:
    own_thread = threading.get_native_id()
    states = (text.rpartition(b") ")[2][:1] for thread, text in read_threads(pids, "stat") if thread != own_thread)
    return all(state not in (b"R", b"D") for state in states)


def settle(pids: list[int]) -> None:
    """Waits until the processes and the mocks sleep, and so have handled their input, however busy the machine is."""
    everybody = [*pids, os.getpid()]
    # A thread can wake one that was already checked, and then sleep before its own check.
    wait_until(lambda: is_idle(everybody) and is_idle(everybody))


class Delay:
    """The time for which the processes and this one have waited for a CPU, from the creation of this object on."""

    def __init__(self, pids: list[int]) -> None:
        self.pids = [*pids, os.getpid()]
        self.started = time.monotonic()
        self.initial = self._nanoseconds()

    def _nanoseconds(self) -> dict[int, int]:
        return {thread: int(text.split()[1]) for thread, text in read_threads(self.pids, "schedstat") if text}

    def exceeds(self, seconds: float) -> bool:
        if time.monotonic() - self.started <= seconds:
            return False
        waited = sum(total - self.initial.get(thread, 0) for thread, total in self._nanoseconds().items())
        return waited > seconds * 1e9
