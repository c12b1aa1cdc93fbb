"""Reads from /proc whether threads are busy, and how long they have waited for a CPU."""
import os
import time

from lab.processes import is_idle, read_threads
from lab.waits import wait_until


def settle(pids: list[int]) -> None:
    """Waits until the processes and the mocks sleep, and so have handled their input, however busy the machine is."""
    everybody = [*pids, os.getpid()]
    # A thread can wake one that was already checked, and then sleep before its own check.
    wait_until(lambda: is_idle(everybody) and is_idle(everybody), "idle proxies")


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
