"""Checks whether the responses of a play account for a difference in the bytes sent."""
import re

from framework import Difference, Facts, Key

from .message import OWN_PAGE

SIZE_NAMES = re.compile(r"B|\w+\.(bout|comp_in)|bytes_out_cnt")
MIN_PAGE_SIZE = 10_000
# Bounds on the compressed size of the servers' repetitive bodies.
MIN_COMPRESSED_SIZE = 20
MIN_RATIO = 64
MAX_OVERHEAD = 30


def labels(difference: Difference, expected: Facts) -> list[str]:
    """Returns the labels that accepted.toml requires of a difference in size."""
    key = difference.key
    numbers = re.fullmatch(r'"?\+?(\d+)"? "?\+?(\d+)"?', f"{difference.expected} {difference.got}")
    if not numbers or not SIZE_NAMES.fullmatch(key.name):
        return []
    expected_size, size = map(int, numbers.groups())

    found = []
    if expected_size >= MIN_PAGE_SIZE and OWN_PAGE in expected.values():
        found.append("own-page-sent")

    savings = [saving(body) for body in compressed_bodies(expected) if body <= expected_size]
    if key.layer != "log":
        savings = subset_sums(savings)
    if any(low <= expected_size - size <= high for low, high in savings):
        found.append("saved-by-compression")
    return found


def compressed_bodies(facts: Facts) -> list[int]:
    """Returns the original size of each body that a client has received compressed."""
    places = [key.place for key in facts if key.layer == "client" and key.name == "content-encoding"]
    return [int(facts[Key("client", place, "body")].split()[0]) for place in places]


def saving(size: int) -> tuple[int, int]:
    """Returns the fewest and the most bytes that compression saves. A short body grows."""
    smallest = min(size, MIN_COMPRESSED_SIZE)
    largest = smallest + size // MIN_RATIO + MAX_OVERHEAD
    return size - largest, size - smallest


def subset_sums(ranges: list[tuple[int, int]]) -> set[tuple[int, int]]:
    """Returns the sum of every subset, because a counter covers only some of the responses."""
    sums = {(0, 0)}
    for low, high in ranges:
        sums |= {(low + sum_low, high + sum_high) for sum_low, sum_high in sums}
    return sums
