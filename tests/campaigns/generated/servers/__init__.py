"""Health and agent checks, DNS, balancing, runtime commands and state files.

A case is one backend, so that one process plays hundreds. Each family has a module that generates its cases, and one
that plays them.
"""
import argparse
from collections.abc import Iterator
from random import Random

from framework import Case, Difference, Facts, Generator, Key, Program, shorter
from lab.proxy import NotStarted
from framework.plays import chunks

from . import check_cases, check_play, differences, dns_cases, dns_play, history_cases, history_play
from .stage import Backend, section

SOURCES = {
    "check": check_cases.generate,
    "states": history_cases.generate_states,
    "balance": history_cases.generate_balance,
    "dns": dns_cases.generate,
}
ROTATION = ["check", "states", "balance", "check", "states", "dns", "check"]
PLAYERS = {"check": check_play.play, "history": history_play.play, "dns": dns_play.play}
# A case's number is one byte of its addresses.
MAX_BACKENDS = 250
REFUSED = Key("process", "", "refused")


class Servers(Generator):
    traffic_layers = ("server", "dns")
    fixed_seeds = range(70)
    # Just fills one process for each of the two large families.
    batch_size = 581
    shrink_width = 12

    @staticmethod
    def add_arguments(parser: argparse.ArgumentParser) -> None:
        parser.add_argument("--only", choices=SOURCES, help="generate only cases of this kind")

    def generate(self, seed: int) -> Case:
        source = self.options.only or ROTATION[seed % len(ROTATION)]
        return SOURCES[source](Random(seed))

    def play(self, program: Program, cases: list[Case]) -> list[Facts | None]:
        backends = {}
        for family in PLAYERS:
            positions = [position for position, case in enumerate(cases) if case["family"] == family]
            for chunk in chunks(positions, MAX_BACKENDS):
                group = {position: Backend(number, cases[position]) for number, position in enumerate(chunk, 1)}
                play_family(program, list(group.values()))
                backends |= group
        return [backends[position].facts or None for position in range(len(cases))]

    def is_valid(self, expected: Facts) -> bool:
        return REFUSED not in expected

    def refine(self, case: Case, found: list[Difference], expected: Facts) -> list[Difference]:
        return [one for one in found if one.key.layer == "process"] or differences.refine(case, found, expected)

    def uncompared(self, case: Case, dropped: list[Key], expected: Facts) -> list[Key]:
        """`refine` only splits differences, and omits those that repeat an earlier one."""
        return []

    def describe(self, case: Case) -> str:
        steps = [f"{index}: {differences.step_text(step)}" for index, step in enumerate(case["steps"])]
        return section(case) + "\n".join(case.get("resolvers", []) + steps)

    def simpler(self, case: Case, difference: Difference) -> Iterator[Case]:
        for steps in shorter(case["steps"]):
            yield case | {"steps": steps}
        for servers in filter(None, shorter(case["servers"])):
            yield case | {"servers": servers}

        # The mocks depend on the other settings.
        for setting in case["settings"]:
            if setting.startswith(("http-check", "hash-", "id", "option log", "option allbackups")):
                yield case | {"settings": [other for other in case["settings"] if other != setting]}

        for server in case["servers"]:
            for options in shorter(server["options"]):
                simple = server | {"options": options}
                yield case | {"servers": [simple if other is server else other for other in case["servers"]]}


def play_family(program: Program, backends: list[Backend]) -> None:
    """Plays backends together. If the program refuses the file or crashes, bisection finds the case."""
    try:
        PLAYERS[backends[0].case["family"]](program, backends)
    except TimeoutError:
        for backend in backends:
            backend.facts.clear()
    except (NotStarted, ConnectionError) as error:
        for backend in backends:
            backend.facts.clear()
        if len(backends) == 1:
            backends[0].facts[REFUSED] = str(error)
            return

        half = len(backends) // 2
        play_family(program, backends[:half])
        play_family(program, backends[half:])


GENERATOR = Servers
