"""What a play records. All times are seconds since its first request."""
from dataclasses import dataclass, field

SERVED = "served"


@dataclass(frozen=True)
class Attempt:
    """A client's attempt to get one thing, with any login, redirects and cancelled requests on the way."""

    client: int
    start: float
    end: float
    outcome: str

    @property
    def is_served(self) -> bool:
        return self.outcome == SERVED


@dataclass(frozen=True, order=True)
class Problem:
    code: str
    object: str
    severity: str
    text: str = field(default="", compare=False)

    def __str__(self) -> str:
        return f"{self.severity} {self.code} {self.object}"


@dataclass(frozen=True)
class Reading:
    time: float
    problems: frozenset[Problem]
    exported: frozenset[Problem] | None  # the metric lb_problem, unless the scrape failed


@dataclass(frozen=True)
class Trial:
    end: float
    is_undone: bool
    output: str


@dataclass
class Record:
    attempts: list[Attempt] = field(default_factory=list)
    readings: list[Reading] = field(default_factory=list)
    trial: Trial | None = None
    first_change: float = 0  # the end of the healthy traffic
    lasting_change: float = 0  # the time from which the fault stayed in force, which is later after a rollback
    end: float = 0
    command_mismatch: str = ""  # how `lb status` differed from the socket's answer
    longest_stall: float = 0
    error: str = ""  # why the play could not finish
