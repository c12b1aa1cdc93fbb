"""An event loop whose time advances only while the proxies and the peers have nothing to do.

Every pause of a script therefore lasts until the previous step has had all its effects, however busy the machine is.
Only the proxies' own timers can overtake a script.
"""
import asyncio
import selectors
import time

from lab.processes import is_idle

TICK = 1 / 16
POLL_INTERVAL = 0.003
MAX_BUSY_SECONDS = 120


class Clock(selectors.DefaultSelector):
    def __init__(self, max_catch_up: float) -> None:
        """After a delay, the clock runs fast to regain up to `max_catch_up` seconds."""
        super().__init__()
        self.max_catch_up = max_catch_up
        self.pids: set[int] = set()
        self.now = 0.0
        self.next_tick = time.monotonic()

    def select(self, timeout: float | None = None) -> list:
        if timeout == 0:
            return super().select(0)

        started = time.monotonic()
        events = super().select(self.next_tick - started)
        while not events and not is_idle(self.pids):
            if time.monotonic() - started > MAX_BUSY_SECONDS:
                raise TimeoutError("a proxy is spinning")
            events = super().select(POLL_INTERVAL)

        # A proxy may have written just before it became idle.
        events = events or super().select(0)
        if not events:
            self.now += TICK
            self.next_tick = max(self.next_tick, time.monotonic() - self.max_catch_up) + TICK
        return events

    def is_behind(self) -> bool:
        return time.monotonic() > self.next_tick


class Loop(asyncio.SelectorEventLoop):
    def __init__(self, clock: Clock) -> None:
        super().__init__(clock)
        self.clock = clock

    def time(self) -> float:
        return self.clock.now


def now() -> float:
    return asyncio.get_running_loop().time()
