"""Reads accepted.toml."""
import re
import tomllib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from .generator import Difference

KINDS = ("safer", "newer", "harmless", "noise", "open")
DIRECTIONS = ("any", "higher", "lower")


@dataclass
class Cause:
    """An entry of accepted.toml, whose first lines explain the fields."""

    generator: str
    name: str
    kind: str
    reason: str
    differences: Sequence[str]
    case: Sequence[str] = ()
    together_with: Sequence[str] = ()
    variants: Sequence[str] = ("",)
    direction: str = "any"

    def __post_init__(self) -> None:
        if self.kind not in KINDS or not self.reason:
            raise ValueError(f"accepted.toml: {self.name} needs a reason, and a kind out of {KINDS}")
        if self.direction not in DIRECTIONS:
            raise ValueError(f"accepted.toml: {self.name} needs a direction out of {DIRECTIONS}")
        for name in ("differences", "case", "together_with", "variants"):
            if isinstance(getattr(self, name), str):
                raise ValueError(f"accepted.toml: `{name}` of {self.name} must be a list")

    def explains(self, difference: Difference, case_text: str, all_differences: str) -> bool:
        return (
            any(re.match(pattern, str(difference)) for pattern in self.differences)
            and all(re.search(pattern, case_text, re.MULTILINE) for pattern in self.case)
            and all(re.search(pattern, all_differences, re.MULTILINE) for pattern in self.together_with)
            and self._fits_direction(difference)
        )

    def _fits_direction(self, difference: Difference) -> bool:
        try:
            is_higher = float(difference.got) > float(difference.expected)
        except (TypeError, ValueError):
            return True
        return self.direction in ("any", "higher" if is_higher else "lower")


def load(path: Path, generator: str, variant: str) -> list[Cause]:
    entries = tomllib.loads(path.read_text()).get("cause", [])
    causes = [Cause(**entry) for entry in entries if entry["generator"] == generator]
    return [cause for cause in causes if variant in cause.variants]
