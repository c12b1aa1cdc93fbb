"""Runs each probe in its own thread, and records the outcomes."""

import random
import threading
import time
from collections import Counter

from probes import PROBES

# Seconds after a crash of the VIP's holder in which a request may start and fail.
CRASH_WINDOW = 1.0
# Seconds after which a client reconnects. A reload with a new worker waits for the VIP's tunnels.
CONNECTION_LIFETIME = 8.0


def log(text: str) -> None:
    now = time.time()
    print(f"{time.strftime('%T', time.localtime(now))}.{int(now % 1 * 1000):03} {text}\n", end="")


class Traffic:
    def __init__(self, rate: float) -> None:
        self.interval = len(PROBES) / rate
        self.crashes: list[float] = []
        self.counts: dict[str, Counter[str]] = {name: Counter() for name in PROBES}
        self.last_proof = dict.fromkeys(PROBES, 0.0)
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self.repeat, args=[name], daemon=True) for name in PROBES]
        for thread in self.threads:
            thread.start()

    def repeat(self, name: str) -> None:
        protocol, probe = PROBES[name]
        client, opened, due = protocol(), 0.0, time.monotonic()
        while not self.stopping.wait(due - time.monotonic()):
            start = time.monotonic()
            due = start + self.interval * random.uniform(0.5, 1.5)
            if start - opened > CONNECTION_LIFETIME:
                client.close()
                opened = start
            try:
                if probe(client):
                    self.last_proof[name] = start
                self.counts[name]["passed"] += 1
            except Exception as error:
                if self.is_due_to_crash(start, opened):
                    self.counts[name]["lost in a crash"] += 1
                else:
                    self.counts[name]["failed"] += 1
                    log(f"FAILED {name} after {time.monotonic() - start:.3f} s: {error!r}")
                opened = 0.0
        client.close()

    def is_due_to_crash(self, start: float, opened: float) -> bool:
        """Returns whether a request overlapped a crash, or can be the first on a connection that the crash broke."""
        return any(
            start < crash + CRASH_WINDOW + (1.5 * self.interval if opened < crash else 0) for crash in self.crashes
        )

    def stop(self) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def report(self) -> list[str]:
        """Prints the outcomes, and returns the problems."""
        outcomes = ("passed", "lost in a crash", "failed")
        print(f"\n{'probe':16}" + "".join(f"{outcome:>17}" for outcome in outcomes))
        for name, counts in {**self.counts, "total": sum(self.counts.values(), Counter[str]())}.items():
            print(f"{name:16}" + "".join(f"{counts[outcome]:17}" for outcome in outcomes))
        return [f"{name} failed outside a crash" for name, counts in self.counts.items() if counts["failed"]]
