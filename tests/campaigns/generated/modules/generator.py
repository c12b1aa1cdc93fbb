"""Connects the parts of this package to the framework."""
import argparse
import re
from collections.abc import Iterable

from framework import Case, Difference, Facts, Generator, Program

from . import areas, files, simplify, workers
from .case import Site
from .differences import primary
from .play import ERRORS


class Modules(Generator):
    traffic_layers = ("start", "client", "server", "peer", "syslog")
    fixed_seeds = range(2 * len(areas.ROTATION))

    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__(options)
        self.haproxy = Program(options.haproxy, is_haproxy=True)

    @staticmethod
    def add_arguments(parser: argparse.ArgumentParser) -> None:
        parser.add_argument("--jobs", type=int, default=4, metavar="N", help="the number of cases to play at once")
        parser.add_argument("--area", choices=areas.AREAS, help="draw every seed's case from this area")

    def generate(self, seed: int) -> Case:
        return areas.generate(seed, self.options.area).to_json()

    def play(self, program: Program, cases: list[Case]) -> list[Facts | None]:
        return workers.play_batch(self.haproxy, (program, cases))

    def play_batches(self, batches: list[workers.Batch]) -> Iterable[list[Facts | None]]:
        return workers.play_all(self.haproxy, batches, self.options.jobs)

    def is_valid(self, expected: Facts) -> bool:
        """A case is pointless if the oracle refuses it, or does not survive it."""
        return ERRORS not in expected and all(key.layer != "invariant" for key in expected)

    def repair(self, case: Case, expected: Facts) -> Case:
        """Drops the optional lines that the oracle refuses."""
        site = Site.from_json(case)
        refused = files.refused_entries(site, str(expected.get(ERRORS, "")))
        return case | {"files": files.without_entries(site, refused)}

    def refine(self, case: Case, differences: list[Difference], expected: Facts) -> list[Difference]:
        return primary(Site.from_json(case), differences)

    def symptom(self, difference: Difference) -> str:
        """Omits the labels and places that differ between cases."""
        layer, _, name = difference.key
        area = difference.context.partition(" ")[0]
        if name == "status":
            return f"{area} {layer} {name} {difference.expected} {difference.got}"
        name = re.sub(r"\bx\d+\b", "x", name) if "<" in name else re.sub(r" of .*|(?<=line) \d+", "", name)
        return f"{area} {layer} {name}"

    def describe(self, case: Case) -> str:
        return str(Site.from_json(case))

    def simpler(self, case: Case, difference: Difference) -> Iterable[Case]:
        return (site.to_json() for site in simplify.simpler(Site.from_json(case), difference.key.place))
