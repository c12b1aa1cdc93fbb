"""Candidates for shrinking."""
import re
from collections.abc import Iterator
from dataclasses import replace

from framework import Difference, shorter

from .case import CUTS, Client, Site

# The lines without which nearly every symptom disappears.
FRAME = re.compile(r"\S| log global| option httplog$| default_backend")
STEPWISE_FRAME = re.compile(r"\S| log global| default_backend| mode | server ")
PLAIN_FIELDS = [
    {"headers": ()},
    {"reply": ()},
    {"download": 20, "chunked": False, "last": False},
    {"status": 200},
    {"method": "GET", "upload": 0},
    {"host": "example.com", "target": "/"},
    {"client": Client()},
    {"reply_cuts": ()},
    {"cuts": ()},
]


def simpler(site: Site, difference: Difference) -> Iterator[Site]:
    if difference.key.place.isdigit():
        number = int(difference.key.place)
        yield replace(site, exchanges=site.exchanges[number:number + 1])
        yield replace(site, exchanges=site.exchanges[:number + 1])
    for exchanges in shorter(site.exchanges):
        yield replace(site, exchanges=exchanges)

    frame = STEPWISE_FRAME if site.is_stepwise else FRAME
    optional = [number for number, line in enumerate(site.lines) if not frame.match(line)]
    for kept in shorter(optional):
        dropped = set(optional) - set(kept)
        yield replace(site, lines=[line for number, line in enumerate(site.lines) if number not in dropped])

    for number, line in enumerate(site.lines):
        if conditional := re.match(r"(.*) (if|unless) ", line):
            yield replace(site, lines=[*site.lines[:number], conditional[1], *site.lines[number + 1:]])

    for number, line in enumerate(site.lines):
        for shortened in without_a_term(line):
            yield replace(site, lines=[*site.lines[:number], shortened, *site.lines[number + 1:]])

    for cut in CUTS:
        exchanges = [replace(one, cuts=tuple(other for other in one.cuts if other != cut)) for one in site.exchanges]
        yield replace(site, exchanges=exchanges)

    for plain in PLAIN_FIELDS:
        yield replace(site, exchanges=[replace(exchange, **plain) for exchange in site.exchanges])


def without_a_term(line: str) -> Iterator[str]:
    if conditional := re.fullmatch(r"(.* (?:if|unless)) (.*)", line):
        terms = re.findall(r"!?\{ .*? \}|\S+", conditional[2])
        for number in range(len(terms)):
            if rest := " ".join([*terms[:number], *terms[number + 1:]]).strip("| "):
                yield f"{conditional[1]} {rest}"
