"""Separates the differences that need an explanation from those that follow from them."""
import re
from dataclasses import replace

from framework import Admission, Difference, Facts, Key

from . import choices, context, sizes, spellings
from .case import NOTE_LAYER, Site
from .play import RUNS

MESSAGE_LAYERS = ("client", "server")
# The facts that show whether a request is served, and by whom.
DECISIONS = ("status", "servers", "route", "backend", "page")
OWN_PAGES = re.compile("/stats|/metrics")
# The statuses with which the proxy itself serves a client, for example from its cache.
OWN_SUCCESSES = ("200", "204", "304")


def primary(site: Site, differences: list[Difference], expected: Facts) -> list[Difference]:
    by_key = {difference.key: difference for difference in differences}
    found = []
    for difference in sorted(differences, key=order):
        key = difference.key
        if key.layer == NOTE_LAYER or is_consequence(key, by_key):
            continue

        if key.layer in MESSAGE_LAYERS:
            text = context.of_message(site, key, expected, by_key.get(Key("server", key.place, "servers")))
        elif (key.layer, key.name) == (choices.LAYER, "route"):
            text = context.of_route(site, key, expected)
        else:
            text = " ".join([context.of_record(key, expected), *sizes.labels(difference, expected)])
        if (key.layer, key.name) == ("table", "keys"):
            labels = {label for exchange in site.exchanges for label in spellings.labels(site.lines, exchange)}
            text = " ".join([text, *sorted(labels)])
        found.append(replace(difference, context=text, admission=admission(key, by_key, expected)))

        # From here on, the programs are in different states. `remainder` lets the comparison continue.
        if key.layer == choices.LAYER:
            break
        if key == RUNS or (key.layer, key.name) in (("client", "status"), ("server", "servers")):
            break
    return found


def admission(key: Key, differing: dict[Key, Difference], expected: Facts) -> Admission | None:
    """Classifies a difference in the status or the destination of an exchange."""
    if key.layer not in (*MESSAGE_LAYERS, choices.LAYER) or key.name not in DECISIONS:
        return None

    status = Key("client", key.place, "status")
    servers = Key("server", key.place, "servers")
    got = expected | {other: differing[other].got for other in (status, servers) if other in differing}
    if expected.get(servers) and got.get(servers):
        return Admission.REROUTES if servers in differing else None

    was_admitted, is_admitted = (
        bool(facts.get(servers)) or facts.get(status) in OWN_SUCCESSES for facts in (expected, got)
    )
    if was_admitted == is_admitted:
        return None
    return Admission.ADMITS if is_admitted else Admission.REFUSES


def remainder(site: Site, explained: list[Difference]) -> Site:
    """Removes the settings that cause the differences, or else the exchanges that differ."""
    if any(label in one.context for one in explained for label in spellings.LABELS):
        return replace(site, lines=spellings.with_literal_rules(site.lines))

    text = "\n".join(site.lines)
    if any("leastconn-tie" in one.context for one in explained):
        text = text.replace("balance leastconn", "balance roundrobin")
    if any(one.key.layer == choices.LAYER and "." in one.key.name for one in explained):
        text = re.sub(rf"\bsize {choices.SMALL_SIZE}\b", "size 1k", text)
    if any("saved-by-compression" in one.context for one in explained):
        text = re.sub(r"\n (compression .*|filter compression)", "", text)
    if text.splitlines() != site.lines:
        return replace(site, lines=text.splitlines())

    places = {one.key.place for one in explained if one.key.layer in (*MESSAGE_LAYERS, choices.LAYER)}
    if any(re.search("own-page-sent|<STATS>|<PROMEX>", one.context) for one in explained):
        places |= {str(number) for number, one in enumerate(site.exchanges) if OWN_PAGES.match(one.target)}
    return replace(site, exchanges=[one for number, one in enumerate(site.exchanges) if str(number) not in places])


def order(difference: Difference) -> tuple[float, int]:
    """Sorts by exchange, and within one puts causes before their consequences."""
    key = difference.key
    if key == RUNS:
        return -1, 0
    if key.layer == choices.LAYER:
        return int(key.place), choices.NAMES.index(key.name.rpartition(".")[2])
    if key.layer in MESSAGE_LAYERS:
        return int(key.place), len(choices.NAMES)
    return float("inf"), 0


def is_consequence(key: Key, differing: dict[Key, Difference]) -> bool:
    if key.layer in MESSAGE_LAYERS:
        return Key("server", key.place, "servers") in differing and key.name not in ("status", "servers")

    if re.search(r"^[BU]$|\.b(in|out)|bytes", key.name):
        if any(other.layer in MESSAGE_LAYERS for other in differing):
            return True
        if "out" in key.name and any(other.name == "B" for other in differing):
            return True

    if key.layer == "log" and key.place:
        return Key("log", "", "lines") in differing
    if key.layer == "table" and key.name != "keys":
        return Key("table", key.place.partition("/")[0], "keys") in differing
    return False
