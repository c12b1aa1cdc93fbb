"""Connects the parts of this package to the framework."""
import argparse
import random
import re
import zlib
from collections.abc import Iterable

from framework import Case, Difference, Facts, Generator, Key, Program

from . import choices, fixture, simplify, variants, workers
from .case import NOTE_LAYER, Site
from .configuration import Writer
from .differences import primary, remainder
from .inspection import Inspection
from .play import RUNS
from .traffic import Traffic


class Rules(Generator):
    traffic_layers = ("start", "client", "server")
    variants = ("threads", "http3", "reload")

    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__(options)
        self.fixed_seeds = range(6 if options.variant else 16)

    @staticmethod
    def add_arguments(parser: argparse.ArgumentParser) -> None:
        parser.add_argument("--jobs", type=int, default=1, metavar="N", help="the number of cases to play at once")

    def generate(self, seed: int) -> Case:
        rng = random.Random(seed)
        # The variants change when a program is idle, or how it is reached.
        if seed % 3 == 2 and not self.options.variant:
            return Inspection(rng).site().to_json()

        lines = Writer(rng, is_themed=seed % 2 == 1).configuration()
        site = Site(lines, Traffic(rng, lines).exchanges())
        return variants.adapt(site, self.options.variant).to_json()

    def play(self, program: Program, cases: list[Case]) -> list[Facts | None]:
        return workers.play_batch((program, cases))

    def play_batches(self, batches: list[workers.Batch]) -> Iterable[list[Facts | None]]:
        return workers.play_all(batches, self.options.jobs)

    def is_valid(self, expected: Facts) -> bool:
        return expected[RUNS] == "yes"

    def repair(self, case: Case, expected: Facts) -> Case:
        """Drops the directives that the oracle refuses. If it names none, draws another case."""
        config = fixture.render(case["lines"]).splitlines()
        refused = {config[int(number) - 1] for number in re.findall(r"haproxy\.cfg:(\d+)", expected[RUNS])}
        lines = [line for line in case["lines"] if line not in refused or not line.startswith(" ")]
        if lines == case["lines"]:
            return self.generate(zlib.crc32("".join(lines).encode()))
        return case | {"lines": lines}

    def refine(self, case: Case, differences: list[Difference], expected: Facts) -> list[Difference]:
        if self.options.variant:
            # Both programs are lb, so the consequences of their choices must agree too.
            differences = [one for one in differences if one.key.layer != choices.LAYER]
        return primary(Site.from_json(case), differences, expected)

    def uncompared(self, case: Case, dropped: list[Key], expected: Facts) -> list[Key]:
        ignored = (NOTE_LAYER, choices.LAYER) if self.options.variant else (NOTE_LAYER,)
        # A play ends at a request that hangs.
        statuses = [Key("client", str(number), "status") for number in range(len(case["exchanges"]))]
        return [key for key in dropped if key.layer not in ignored] + [key for key in statuses if key not in expected]

    def remainder(self, case: Case, explained: list[Difference]) -> Case:
        return remainder(Site.from_json(case), explained).to_json()

    def symptom(self, difference: Difference) -> str:
        layer, _, name = difference.key
        if name in ("status", "ts", "cookie", "timers", "ST") and layer != "server":
            return f"{layer} {name} {difference.expected} {difference.got}"
        return f"{layer} {name.rpartition('.')[2]}"

    def describe(self, case: Case) -> str:
        return str(Site.from_json(case))

    def simpler(self, case: Case, difference: Difference) -> Iterable[Case]:
        return (site.to_json() for site in simplify.simpler(Site.from_json(case), difference))
