"""Random choices of options and settings."""
from random import Random


class Dice(Random):
    def maybe(self, chance: float, values: list[str], keyword: str = "") -> list[str]:
        """Returns a list with one of `values` after `keyword`, or an empty list."""
        return [f"{keyword} {self.choice(values)}".strip()] if self.random() < chance else []

    def some(self, chance: float, values: list[str]) -> list[str]:
        return [value for value in values if self.random() < chance]

    def several(self, values: list[str], keyword: str) -> list[str]:
        """Returns up to three of `values`, each after `keyword`."""
        return [f"{keyword} {value}" for value in self.sample(values, self.choice([1, 1, 2, 3]))]
