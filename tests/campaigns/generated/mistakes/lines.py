"""Mistakes in a file. Each function changes the list of lines, unless it does not apply, and describes the change."""
from pathlib import Path

from . import words

# Lines that suit some proxies, but not every section, mode or position.
SNIPPETS = Path(__file__).with_name("snippets.txt").read_text().splitlines()


def add_mistake(rng, lines):
    [mistake] = rng.choices(list(WEIGHTS), WEIGHTS.values())
    return mistake(rng, lines, rng.randrange(len(lines)))


def edit(rng, lines, index):
    before = lines[index].split()
    after = rng.choice(words.MISTAKES)(rng, before)
    if after != before:
        lines[index] = " ".join(after)
    return f"changed `{' '.join(before)}` to `{lines[index]}`"


def delete(rng, lines, index):
    return f"deleted `{lines.pop(index)}`"


def duplicate(rng, lines, index):
    lines.insert(index, lines[index])
    return f"duplicated `{lines[index]}`"


def move(rng, lines, index):
    line = lines.pop(index)
    nearby = max(0, index + rng.randint(-5, 5))
    anywhere = rng.randint(0, len(lines))
    lines.insert(rng.choice([nearby, anywhere]), line)
    return f"moved `{line}`"


def paste(rng, lines, index):
    snippet = rng.choice(SNIPPETS)
    lines.insert(index + 1, snippet)
    return f"pasted `{snippet}`"


WEIGHTS = {edit: 12, delete: 2, duplicate: 1, move: 2, paste: 3}
