"""What passes between the campaign and the process of one play."""

from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Job:
    program: str
    seed: int
    length: int
    size: int
    timeout: float
    mirror_delay: float
    # The factor for the timers' durations.
    pace: float
    keep: Path


@dataclass(frozen=True)
class Result:
    # Empty if lb agrees with the model.
    difference: str = ""
    # Whether a timer may have run out before its `wait`, so that the play proves nothing.
    is_late: bool = False
