"""What passes between a campaign and the process of one play."""
import pickle
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

from config import Kind
from lab.namespaces import contained
from scenario import Scenario


@dataclass(frozen=True)
class Observation:
    outcome: str | dict[str, int] | None
    entry: dict[str, int]  # the user's table entry, which only helps to explain a difference


@dataclass(frozen=True)
class Finding:
    seed: int
    cause: str
    is_accepted: bool
    admits: bool  # whether a client was admitted that HAProxy denies
    text: str


@dataclass
class Result:
    observations: dict[tuple[str, int], Observation] = field(default_factory=dict)  # by part and number of the step
    findings: list[Finding] = field(default_factory=list)
    excused_after: list[float] = field(default_factory=list)
    longest_stall: float = 0  # the longest time for which the clients got no CPU
    replayed: set[int] = field(default_factory=set)  # the seeds that have differed in an earlier play
    undecided: set[int] = field(default_factory=set)  # the seeds that have differed only while the machine stalled


@dataclass(frozen=True)
class Job:
    program: str
    kind: Kind
    scenario: Scenario
    seeds: list[int]
    is_calm: bool = True
    old_program: str | None = None
    reference: Result | None = None  # without it, the play records one
    keep: Path | None = None

    def play(self) -> Result:
        """Plays in new namespaces, so that the kernel removes all processes, machines and files afterwards."""
        command = contained(sys.executable, "-B", str(Path(__file__).with_name("play.py")))
        output = subprocess.run(command, input=pickle.dumps(self), stdout=subprocess.PIPE, check=True).stdout
        result: Result = pickle.loads(output)
        return result
