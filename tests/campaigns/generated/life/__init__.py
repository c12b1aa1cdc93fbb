"""The life of a connection: peers that stall, close or reset in each phase of an exchange. See ../README.md."""
import argparse
import gc
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path

from framework import Difference, Facts, Generator, Key, Program
from framework.plays import chunks
from lab import certificates, namespaces, sockets

from . import config, scenario, waiting
from .batches import Batch, play_all
from .play import Play
from .scenario import Scenario

LAYERS = ["invariant", "outcome", "closing", "log", "counter"]
TIME_TOLERANCE = 1.0


def is_deterministic(case: Scenario) -> bool:
    """Returns whether the order of events is independent of the machine's load."""
    return not scenario.is_timed(case) and "hasty" not in case and case.get("answer") != "early"


class Life(Generator):
    traffic_layers = ("outcome", "closing")
    fixed_seeds = tuple(seed for seed in range(120) if is_deterministic(scenario.generate(seed)))
    batch_size = 250
    shrink_width = 30
    variants = ("waiting",)

    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__(options)
        if options.variant:
            self.fixed_seeds = range(60)
        Path(config.CERTIFICATE).write_text(certificates.self_signed())
        # Small socket buffers let a large body fill them all.
        namespaces.ip("link set lo mtu 1500")
        namespaces.sysctl("net.ipv4.tcp_rmem", "4096 65536 65536")
        namespaces.sysctl("net.ipv4.tcp_wmem", "4096 65536 65536")
        # Frequent full collections would delay the timed plays.
        gc.set_threshold(20_000, 5, 20)
        sockets.serve(("", config.CHECK_PORT), lambda _: None)

    def generate(self, seed: int) -> Scenario:
        return waiting.generate(seed) if self.options.variant else scenario.generate(seed)

    def describe(self, case: Scenario) -> str:
        return scenario.describe(case)

    def play(self, program: Program, cases: list[Scenario]) -> list[Facts | None]:
        return self.play_batches([(program, cases)])[0]

    def play_batches(self, batches: list[Batch]) -> list[list[Facts | None]]:
        """Plays the timed scenarios separately, because the others start all at once."""
        if self.options.variant:
            return waiting.play_batches(batches)

        facts = {}
        for is_timed in (False, True):
            selected = self._regroup(batches, is_timed)
            for (program, cases), results in zip(selected, play_all(selected, Play, is_timed)):
                for case, result in zip(cases, results):
                    facts[program, self.describe(case)] = result
        return [[facts[program, self.describe(case)] for case in cases] for program, cases in batches]

    def _regroup(self, batches: list[Batch], is_timed: bool) -> list[Batch]:
        selected = defaultdict(list)
        for program, cases in batches:
            selected[program] += [case for case in cases if scenario.is_timed(case) == is_timed]
        return [(program, some) for program, cases in selected.items() for some in chunks(cases, self.batch_size)]

    def alike(self, key: Key, one: object, other: object) -> bool:
        if key.name == "time":
            # A missing time already shows as a different end.
            return one is None or other is None or abs(one - other) < TIME_TOLERANCE
        return one == other

    def refine(self, case: Scenario, differences: list[Difference], expected: Facts) -> list[Difference]:
        ordered = sorted(differences, key=lambda difference: LAYERS.index(difference.key.layer))
        return [without_common_lines(one) if one.key.layer == "log" else one for one in ordered]

    def symptom(self, difference: Difference) -> str:
        layer, place, name = difference.key
        if layer == "counter" or name == "time":
            return f"{layer} {name} @{place}"
        return f"{layer} {name}: {difference.expected} => {difference.got} @{place}"

    def simpler(self, case: Scenario, difference: Difference) -> Iterator[Scenario]:
        for name in case:
            yield without(case, [name])

    def combine(self, case: Scenario, candidates: list[Scenario]) -> list[Scenario]:
        needless = [name for name in case if any(name not in candidate for candidate in candidates)]
        return [without(case, names) for names in (needless, needless[::2], needless[1::2])]


def without(case: Scenario, names: list[str]) -> Scenario:
    return {name: value for name, value in case.items() if name not in names}


def without_common_lines(difference: Difference) -> Difference:
    expected = Counter((difference.expected or "").split(", "))
    got = Counter((difference.got or "").split(", "))
    missing = ", ".join((expected - got).elements())
    surplus = ", ".join((got - expected).elements())
    return Difference(difference.key, missing or None, surplus or None)


GENERATOR = Life
