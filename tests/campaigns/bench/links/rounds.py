"""Alternating rounds, and the verdict on their figures."""
import contextlib
import math
import statistics
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import TypeVar

from comparison import RATE, Results, Settings, ratios
from loads import Failure

# The measurements of one turn, by name.
Figures = dict[str, float]
Subject = TypeVar("Subject")
SERVED, FAILED, HANDSHAKES = "served", "failed", "handshakes per second"
P99 = "99th percentile, ms"
TOTALS = SERVED, FAILED
HIGHER_IS_BETTER = SERVED, RATE, HANDSHAKES
# HAProxy is clearly ahead if it is better by this factor in this share of the rounds.
MARGIN, MAJORITY = 1.1, 0.8


@dataclass(frozen=True)
class Case:
    description: str
    measure: Callable[[contextlib.ExitStack, Settings], Results]
    # The default length of a turn, if the load has no natural end.
    seconds: int = 0


def alternate(subjects: Mapping[str, Subject], turn: Callable[[Subject], Figures], rounds: int) -> Results:
    """Gives each program one turn per round, and reverses their order after each round."""
    results: Results = {}
    for number in range(rounds):
        for program in list(subjects)[::-1 if number % 2 else 1]:
            for measurement, figure in turn(subjects[program]).items():
                results.setdefault(measurement, {}).setdefault(program, []).append(figure)
    return results


def percentile(seconds: list[float], rank: int) -> float:
    """Returns a percentile in ms, by the nearest rank."""
    if not seconds:
        raise Failure("no request has succeeded")
    return 1e3 * sorted(seconds)[math.ceil(len(seconds) * rank / 100) - 1]


def is_cliff(measurement: str, samples: dict[str, list[float]]) -> bool:
    if measurement == FAILED:
        return sum(samples["lb"]) > MARGIN * sum(samples.get("HAProxy", []))
    if "HAProxy" not in samples:
        return False
    losses = [one < 1 / MARGIN if measurement in HIGHER_IS_BETTER else one > MARGIN for one in ratios(samples, "HAProxy")]
    return statistics.mean(losses) >= MAJORITY
