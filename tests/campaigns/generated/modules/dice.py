"""Draws text from the lists in grammar/.

The files have the form of rules/grammar.txt, but the templates have other marks, because Lua, regular expressions and
syslog need the ASCII ones:

    «a¦b»    one of the alternatives        ¶    the start of another line
    «@name»  an entry of a list             §    a new number
    ∅        the empty text
"""
import itertools
import random
import re
from pathlib import Path

from rules.grammar import parse

from .case import OPTIONAL, Headers


def read_lists() -> dict[str, list[str]]:
    lists = {}
    for path in sorted(Path(__file__).with_name("grammar").glob("*.txt")):
        text = re.sub(r"\n +(?=[¦¶])", "", path.read_text(encoding="utf-8"))
        for name, weights in parse(text).items():
            lists[name] = [template for template, weight in weights.items() for _ in range(weight)]
    return lists


LISTS = read_lists()


def split_choice(text: str) -> tuple[list[str], str]:
    """Takes the text behind a `«`. Returns the alternatives, and the text behind the matching `»`."""
    alternatives = []
    depth = 0
    start = 0
    for mark in re.finditer("[«¦»]", text):
        if mark[0] == "«":
            depth += 1
        elif depth == 0:
            alternatives.append(text[start:mark.start()])
            start = mark.end()
            if mark[0] == "»":
                return alternatives, text[start:]
        elif mark[0] == "»":
            depth -= 1
    raise ValueError(f"a choice lacks its end: «{text}")


class Dice(random.Random):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.numbers = itertools.count(1)

    def chance(self, probability: float) -> bool:
        return self.random() < probability

    def text(self, template: str) -> str:
        while "«" in template:
            before, _, rest = template.partition("«")
            alternatives, after = split_choice(rest)
            chosen = self.choice(alternatives)
            if chosen.startswith("@"):
                chosen = self.choice(LISTS[chosen[1:]])
            template = before + chosen + after
        return re.sub("§", lambda _: str(next(self.numbers)), template).replace("∅", "")

    def utf8(self, template: str) -> str:
        """Returns the text with one character for each byte of its UTF-8 form, as clients need it."""
        return self.text(template).encode().decode("latin1")

    def number(self, template: str) -> int:
        return int(self.text(template))

    def lines(self, name: str, low: int, high: int) -> list[str]:
        """Returns the lines of `low` to `high` different entries of a list."""
        entries = self.sample(LISTS[name], min(len(LISTS[name]), self.randint(low, high)))
        lines = [line.strip() for entry in entries for line in self.text(entry).split("¶")]
        return [line for line in lines if line]

    def optional(self, name: str, low: int, high: int) -> list[str]:
        return [OPTIONAL + line for line in self.lines(name, low, high)]

    def headers(self, name: str, low: int, high: int) -> Headers:
        fields = [line.partition(":") for line in self.lines(name, low, high)]
        return [(name, value.strip()) for name, _, value in fields]
