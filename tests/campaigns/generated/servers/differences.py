"""Splits differences in rows and logs into their columns and lines, and adds the context that explains them."""
import difflib
import itertools
import re
from collections.abc import Iterator

from framework import Case, Difference, Facts, Key

from .dns_cases import PREFERRED_ADDRESSES, RESOLVE_NET


def step_text(step: dict) -> str:
    if "do" not in step:
        return f"zone {step}"
    return " ".join(map(str, step.values())).encode("unicode_escape").decode()


def refine(case: Case, differences: list[Difference], expected: Facts) -> list[Difference]:
    """A column that keeps its two values is reported only at the first step."""
    got = expected | {difference.key: difference.got for difference in differences}
    refined = {}
    for whole in differences:
        for part in split(whole):
            layer, place, name = part.key
            subject = place.split()[-1:]
            identity = (layer, name, *subject, part.expected, part.got)
            if identity not in refined:
                text = f"{context(case, place)} {part.context}"
                if layer == "dns" and adds_current_targets(case, part):
                    text += "(only more targets of the zone)"
                if layer == "dns" and breaks_a_tie(case, part, got):
                    text += "(equally good addresses)"
                refined[identity] = Difference(part.key, part.expected, part.got, text)
    return list(refined.values())


def adds_current_targets(case: Case, difference: Difference) -> bool:
    """Returns whether lb has all of HAProxy's servers, and otherwise only targets of the last SRV response."""
    zones = case["steps"][:step_index(case, difference) + 1]
    services = next((zone["SRV"] for zone in reversed(zones) if zone.get("SRV")), [])
    targets = tuple(f"127.1.0.{service['host']} {service['port']} " for service in services)

    expected = set(filter(None, difference.expected.split(", ")))
    got = set(difference.got.split(", "))
    return expected < got and all(server.startswith(targets) for server in got - expected)


def breaks_a_tie(case: Case, difference: Difference, got: Facts) -> bool:
    """Returns whether lb has only taken other addresses of the last A response, without giving up a valid one."""
    index = step_index(case, difference)
    hosts = next((zone["A"] for zone in reversed(case["steps"][:index + 1]) if zone.get("A")), [])
    valid = {f"127.1.0.{host}" for host in hosts}
    before = addresses(got.get(Key("dns", str(index - 1), "servers"), ""))
    now = addresses(difference.got)
    return before & valid <= now <= valid and quality(case, difference.expected) == quality(case, difference.got)


def quality(case: Case, servers: str) -> dict:
    """Returns what is independent of the choice among equally good addresses."""
    has_preference = RESOLVE_NET in case["servers"][0]["options"]
    return {
        "distinct": len(addresses(servers)),
        "preferred": len(addresses(servers) & PREFERRED_ADDRESSES) if has_preference else 0,
        "rows": sorted(re.sub(r"127\.1\.0\.\d", "", servers).split(", ")),
    }


def addresses(servers: str) -> set[str]:
    return {server.split()[0] for server in servers.split(", ") if server}


def step_index(case: Case, difference: Difference) -> int:
    """The restart follows the last step."""
    place = difference.key.place
    return int(place) if place.isdigit() else len(case["steps"])


def context(case: Case, place: str) -> str:
    first = place.partition(" ")[0]
    if first.isdigit():
        *earlier, step = case["steps"][:int(first) + 1]
        follows_command = any(one.get("do") == "command" for one in earlier)
        return step_text(step) + (" (after a command)" if follows_command else "")
    for server in case["servers"]:
        if server["line"].split()[1] == first:
            return f"replies {server['replies']!a}"
    return ""


def split(difference: Difference) -> Iterator[Difference]:
    if difference.expected is None or difference.got is None:
        yield difference
    elif difference.key.name == "row":
        yield from columns(difference)
    elif difference.key.name == "lines":
        yield from lines(difference)
    else:
        yield difference


def columns(difference: Difference) -> Iterator[Difference]:
    """The context of a column is HAProxy's whole row."""
    row = "| " + difference.expected.replace("\t", " ")
    for expected, got in zip(difference.expected.split("\t"), difference.got.split("\t")):
        if expected != got:
            name, _, value = expected.partition("=")
            yield Difference(difference.key._replace(name=name), value, got.partition("=")[2], row)


def lines(difference: Difference) -> Iterator[Difference]:
    expected = difference.expected.splitlines()
    got = difference.got.splitlines()
    for tag, start, end, got_start, got_end in difflib.SequenceMatcher(None, expected, got).get_opcodes():
        if tag != "equal":
            for pair in itertools.zip_longest(expected[start:end], got[got_start:got_end]):
                yield Difference(Key("log", "", "line"), *pair)
