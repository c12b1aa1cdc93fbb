"""Separates the differences that need an explanation from those that follow from them, and adds their context.

Except for a refused line, a difference stands only for others of its own step. Later steps are always compared in full.
"""
import re
from dataclasses import replace

from framework import Admission, Difference, Key

from .case import Exchange, Pause, Reload, Site, Step, summary
from .play import ERRORS, START

# The facts that depend on whether a response comes from the cache, and on which copy it is.
COPY_FACTS = re.compile(r"reason|header (x-copy|age|x-hit|x-cache|content-length|content-encoding|vary|etag)")
COPY = "header x-copy"
FIRST_NAMES = ("status", "line", COPY)


def primary(site: Site, differences: list[Difference]) -> list[Difference]:
    by_key = {difference.key: difference for difference in differences}
    if ERRORS in by_key:
        return [replace(by_key[ERRORS], context=site.area)]

    kept = [difference for difference in differences if not is_consequence(site, difference.key, by_key)]
    return [
        replace(one, context=context(site, one.key.place, by_key), admission=admission(one))
        for one in sorted(kept, key=order)
    ]


def admission(difference: Difference) -> Admission | None:
    """Classifies a difference in the status or the server. A success or a redirect counts as admitted."""
    layer, _, name = difference.key
    if (layer, name) == ("server", "address"):
        return Admission.REROUTES
    if (layer, name) != ("client", "status"):
        return None

    was_admitted = str(difference.expected).startswith(("2", "3"))
    is_admitted = str(difference.got).startswith(("2", "3"))
    if was_admitted == is_admitted:
        return None
    return Admission.ADMITS if is_admitted else Admission.REFUSES


def order(difference: Difference) -> tuple[int, bool]:
    _, place, name = difference.key
    return -1 if place == START else int(place), name not in FIRST_NAMES


def is_consequence(site: Site, key: Key, differing: dict[Key, Difference]) -> bool:
    layer, place, name = key
    source = re.search(" <.*>$", name)
    if layer != "start" and source and Key("start", START, f"line{source[0]}") in differing:
        return True  # lb has refused the line that produces this fact.

    if layer == "server":
        return reaches_one_server(place, differing) and name != "line" and not name.startswith(("agent ", "call "))
    if layer != "client" or name == "status":
        return False

    if Key("client", place, "status") in differing:
        return True
    has_other_copy = name != COPY and Key("client", place, COPY) in differing
    has_other_source = has_other_copy or reaches_one_server(place, differing)
    return site.area == "cache" and has_other_source and bool(COPY_FACTS.fullmatch(name))


def reaches_one_server(place: str, differing: dict[Key, Difference]) -> bool:
    """Returns whether only one of the programs has forwarded the request."""
    request = differing.get(Key("server", place, "line"))
    return request is not None and None in (request.expected, request.got)


def context(site: Site, place: str, differing: dict[Key, Difference]) -> str:
    """Returns the area, labels for the earlier steps that matter, and the step."""
    if place == START:
        return site.area

    *earlier, step = site.steps[:int(place) + 1]
    words = [site.area]
    if Reload() in earlier:
        words.append("reloaded")
    if site.area == "cache":
        words += cache_history(site, earlier, step)
        if reaches_one_server(place, differing):
            words.append("other-source")
    return " ".join([*words, summary(step)])


def cache_history(site: Site, earlier: list[Step], step: Step) -> list[str]:
    """Returns labels for what has happened to the page of a request."""
    if not isinstance(step, Exchange):
        return []

    merges_pages = any(re.search("set-path|set-query", line) for line in site.lines())
    labels = set()
    for other in earlier:
        if isinstance(other, Pause):
            labels.add("after-pause")
        elif isinstance(other, Exchange) and (merges_pages or other.request.target == step.request.target):
            labels.update(exchange_labels(other))
    return sorted(labels)


def exchange_labels(exchange: Exchange) -> list[str]:
    request = exchange.request
    labels = [] if request.method in ("GET", "HEAD") else [f"after-{request.method}"]
    if any(name in ("Cache-Control", "Pragma") for name, _ in request.headers):
        labels.append("after-bypass")
    if ("Cache-Control", "no-store") in request.headers:
        labels.append("after-no-store")
    if ("Accept-Encoding", "GZIP") in request.headers:
        labels.append("after-GZIP")
    if any(name == "Set-Cookie" for name, _ in exchange.response.headers):
        labels.append("after-cookie")
    may_be_shared = any(
        name == "Expires" or re.search("max-?age|public", value, re.IGNORECASE) for name, value in exchange.response.headers
    )
    if not may_be_shared and any(name in ("Cookie", "X-Key") for name, _ in request.headers):
        labels.append("after-login")
    labels += [f"after-age-{value}" for name, value in exchange.response.headers if name == "Age"]
    if any(name == "Vary" for name, _ in exchange.response.headers):
        labels.append("after-vary")
    return labels
