"""The interface between a generator and the framework."""
import argparse
import json
from abc import ABC, abstractmethod
from collections.abc import Iterable
from dataclasses import dataclass
from enum import Enum
from typing import Any, NamedTuple

# Anything that JSON can store. A generator receives its tuples back as lists.
Case = Any
Value = str | int | float


class Key(NamedTuple):
    """The name of a fact, such as `Key("client", "3", "status")`. The place may be empty."""

    layer: str
    place: str
    name: str


Facts = dict[Key, Value]


@dataclass(frozen=True)
class Program:
    """One side of a comparison."""

    path: str
    is_haproxy: bool
    variant: str = ""


class Admission(Enum):
    """How a difference changes who is admitted, or to what."""

    ADMITS = "only lb admits"
    REFUSES = "only lb refuses"
    REROUTES = "lb selects another server"


@dataclass(frozen=True)
class Difference:
    """A fact on which the programs disagree. A missing fact has the value `None`."""

    key: Key
    expected: Value | None
    got: Value | None
    context: str = ""
    admission: Admission | None = None

    def __str__(self) -> str:
        layer, place, name = self.key
        return f"{layer} {name}: {self.expected} => {self.got} @{place} {self.context}".rstrip()


class Generator(ABC):
    """A source of cases, and the clients and servers that play them.

    The framework creates one instance, in an empty working directory and a network namespace of its own.
    """

    # The layers that describe what clients and servers receive.
    traffic_layers: tuple[str, ...] = ("client", "server")
    # The seeds that CI plays.
    fixed_seeds: Iterable[int] = range(20)
    # The maximum number of cases in one call of `play`.
    batch_size = 1
    # How many candidates from `simpler` are played at once.
    shrink_width = 1
    # Ways to run lb that must not change its results.
    variants: tuple[str, ...] = ()

    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options

    @staticmethod
    def add_arguments(parser: argparse.ArgumentParser) -> None:
        """Adds options. A path needs `type=os.path.abspath`, because the working directory changes."""

    @abstractmethod
    def generate(self, seed: int) -> Case:
        """Returns a case that depends only on `seed`."""

    @abstractmethod
    def play(self, program: Program, cases: list[Case]) -> list[Facts | None]:
        """Returns the facts of each case, or `None` where a busy machine has spoilt the play.

        A batch never holds the same case twice. A crash or a refused configuration is a fact. The layer `invariant`
        has a fact for each invariant that was broken, and none otherwise.
        """

    def play_batches(self, batches: list[tuple[Program, list[Case]]]) -> Iterable[list[Facts | None]]:
        """Plays one batch after another. A generator whose plays mostly wait can overlap them."""
        return [self.play(program, cases) for program, cases in batches]

    def is_valid(self, expected: Facts) -> bool:
        """Returns false if the oracle's facts make a comparison pointless, as when it has refused the file."""
        return True

    def repair(self, case: Case, expected: Facts) -> Case | None:
        """Returns a replacement for a case that is not valid, for example without the refused lines."""
        return None

    def alike(self, key: Key, one: Value | None, other: Value | None) -> bool:
        """Returns whether two values of a fact count as equal."""
        return one == other

    def refine(self, case: Case, differences: list[Difference], expected: Facts) -> list[Difference]:
        """Puts the most telling difference first, drops those that follow from others, and adds context."""
        return differences

    def uncompared(self, case: Case, dropped: list[Key], expected: Facts) -> list[Key]:
        """Returns the facts whose agreement is unknown, given the differing facts that `refine` has dropped."""
        return dropped

    def remainder(self, case: Case, explained: list[Difference]) -> Case | None:
        """Returns the case without what causes the known differences, so that the rest of it can be compared."""
        return None

    def symptom(self, difference: Difference) -> str:
        """Returns the name by which a difference is grouped, and which shrinking preserves."""
        return f"{difference.key.layer} {difference.key.name}"

    def describe(self, case: Case) -> str:
        """Returns the text that reports show, and that the `case` patterns of accepted.toml search."""
        return json.dumps(case)

    def simpler(self, case: Case, difference: Difference) -> Iterable[Case]:
        """Yields strictly simpler cases, the boldest first."""
        return ()

    def combine(self, case: Case, candidates: list[Case]) -> Iterable[Case]:
        """Yields cases that unite several successful candidates, which saves rounds if `shrink_width` is large."""
        return ()
