"""Reads grammar.txt, and expands its templates."""
import random
import re
from pathlib import Path

Weights = dict[str, int]


def parse(text: str) -> dict[str, Weights]:
    text = re.sub(r"\n +\|", "|", text)
    text = re.sub(r"\n +", " ", text)

    lists = {}
    for line in text.splitlines():
        if heading := re.fullmatch(r"\[(.*)\]", line):
            alternatives = lists.setdefault(heading[1], {})
        elif line and not line.startswith("#"):
            weight, template = re.fullmatch(r"(?:(\d+)x )?(.*)", line).groups("1")
            alternatives[template] = int(weight)
    return lists


LISTS = parse(Path(__file__).with_name("grammar.txt").read_text())
THEMES = sorted({name.partition(":")[0] for name in LISTS if ":" in name})
THEME_WEIGHT = 12


class Grammar:
    """Random lines. With `themes`, their directives are favoured and the weights of grammar.txt are ignored."""

    def __init__(self, rng: random.Random, themes: list[str], names: dict[str, list[str]]) -> None:
        self.rng = rng
        self.themes = themes
        self.lists = LISTS | {name: dict.fromkeys(values, 1) for name, values in names.items()}

    def directives(self, places: str, count: int) -> list[str]:
        options = {}
        for name, alternatives in self.lists.items():
            theme, _, allowed_places = name.partition(":")
            if set(allowed_places).isdisjoint(places):
                continue
            if self.themes:
                alternatives = dict.fromkeys(alternatives, THEME_WEIGHT if theme in self.themes else 1)
            options |= alternatives

        templates = self.rng.choices(list(options), list(options.values()), k=count)
        return [line for template in templates for line in self.expand(template)]

    def expand(self, text: str) -> list[str]:
        """Returns the indented lines that a template yields."""
        while innermost := re.search(r"<([^<>]*)>", text):
            before = text[:innermost.start()]
            choice = self._choose(innermost[1], before.split("&& ")[-1])
            text = before + choice + text[innermost.end():]

        text = re.sub(r"@@(?=.%(?:\{.*?\})?\[?([\w.-]+))", lambda fetch: re.sub(r"[._]", "-", fetch[1]), text)
        return [" " + " ".join(line.split()) for line in text.split("&& ")]

    def _choose(self, name: str, line: str) -> str:
        if "|" in name:
            return self.rng.choice(name.split("|"))

        options = self.lists[name]
        if re.match(r"http-\S*response|log-format", line):
            options = self.lists.get(f"{name}.res", options)
        elif re.match(r"tcp-request (connection|session)", line):
            options = self.lists.get(f"{name}.l4", options)
        weights = None if self.themes else list(options.values())
        return self.rng.choices(list(options), weights)[0]
