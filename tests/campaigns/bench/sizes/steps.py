"""The operations that a scenario measures, and their measurement."""
import contextlib
import enum
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from .proxy import Proxy

# The first turn of a cycle fills caches, and is not measured.
MIN_TURNS, MAX_TURNS = 3, 8
# After this many nanoseconds of CPU time, a cycle ends as soon as it has had `MIN_TURNS`.
CYCLE_BUDGET = 100_000_000
# The most seconds for which the idle cost is sampled after a step.
MAX_IDLE_SAMPLE = 0.2


class Job(enum.Enum):
    """How the necessary work depends on the number of objects."""

    CONSTANT = "constant"
    LINEAR = "linear"
    # A change of one object that copies a list, so that the traffic threads can read the list without a lock, or
    # so that a reload or another node can restore it.
    COPY = "copy"


@dataclass(frozen=True)
class Step:
    # A command or an HTTP request, if the step is one.
    name: str
    job: Job
    # Takes the number of the cycle's turn, starting at 1.
    action: Callable[[Proxy, int], object]
    # These two are not measured.
    prepare: Callable[[Proxy], object] = lambda _: None
    verify: Callable[[Proxy], object] = lambda _: None


# Steps that together leave the proxy as they found it, so that they can be repeated.
Cycle = list[Step]


@dataclass(frozen=True)
class Scenario:
    description: str
    # Starts the given binary with the given number of objects.
    start: Callable[[contextlib.ExitStack, Path, int], tuple[Proxy, list[Cycle]]]


def step(text: str, job: Job) -> Step:
    """Returns a step for a command or for `METHOD PATH [JSON]`. TURN stands for the number of the turn."""
    send = Proxy.http if re.match("[A-Z]+ ", text) else Proxy.command
    one = Step(text.splitlines()[0], job, lambda proxy, turn: send(proxy, text.replace("TURN", str(turn))))
    return replace(one, prepare=Proxy.wait_for_stale_status) if text.endswith(("metrics", "problems")) else one


def constant(*texts: str) -> Cycle:
    return [step(text, Job.CONSTANT) for text in texts]


def linear(*texts: str) -> Cycle:
    return [step(text, Job.LINEAR) for text in texts]


def each(steps: Cycle) -> list[Cycle]:
    """Makes a cycle of each of several independent steps."""
    return [[one] for one in steps]


def with_requests(steps: Cycle) -> Cycle:
    """Extends each step by the first request that each thread handles after it."""
    def extend(one: Step) -> Step:
        def action(proxy: Proxy, turn: int) -> None:
            one.action(proxy, turn)
            proxy.wait()
            proxy.request()

        return replace(one, name=f"{one.name}, and requests", action=action)

    return [extend(one) for one in steps]


RELOAD = Step("reload", Job.LINEAR, lambda proxy, _: proxy.reload(), Proxy.edit)


def spend(proxy: Proxy, one: Step, turn: int) -> int:
    """Returns the nanoseconds of CPU time from the start of a step until all threads are asleep again."""
    before = proxy.cpu_time()
    one.action(proxy, turn)
    proxy.wait()
    return proxy.cpu_time() - before


def idle_cost(proxy: Proxy, seconds: float) -> float:
    """Returns the nanoseconds of CPU time that the proxy needs in `seconds` without any work."""
    sample, before = min(seconds, MAX_IDLE_SAMPLE), proxy.cpu_time()
    time.sleep(sample)
    return (proxy.cpu_time() - before) * seconds / sample


def measure(proxy: Proxy, cycle: Cycle) -> list[float]:
    """Returns the CPU time of each step in µs, less the idle cost.

    The proxy's periodic work comes in bursts, and a busy machine makes everything slower. Both only add time, so the
    result is the lower quartile of the turns.
    """
    costs: list[list[int]] = [[] for _ in cycle]
    idle: list[list[float]] = [[] for _ in cycle]
    totals: list[int] = []
    for turn in range(1, MAX_TURNS + 1):
        totals.append(0)
        for index, one in enumerate(cycle):
            one.prepare(proxy)
            begun = time.monotonic()
            cost = spend(proxy, one, turn)
            totals[-1] += cost
            if turn == 1:
                one.verify(proxy)
                proxy.wait()
            else:
                costs[index].append(cost)
                idle[index].append(idle_cost(proxy, time.monotonic() - begun))
        # The cheapest turn decides, so that a burst cannot end the cycle before there are samples without one.
        if turn >= MIN_TURNS and turn * min(totals) > CYCLE_BUDGET:
            break

    def quartile(samples: list[int] | list[float]) -> float:
        return sorted(samples)[len(samples) // 4]

    return [max(0, quartile(spent) - quartile(rest)) / 1e3 for spent, rest in zip(costs, idle, strict=True)]
