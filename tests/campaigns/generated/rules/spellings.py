"""Finds the requests that lb's access rules read in more ways than HAProxy's."""
import re

from .case import Exchange
from .configuration import ACLS, mentions

LITERAL_RULES = " option literal-rules"
LABELS = ("tested-dot-segment", "tested-path-spelling", "tested-host-spelling")
REFUSAL = re.compile(r" \S+( content)? (auth|deny|reject|silent-drop|tarpit|return status [45]\d\d)\b")
# The rules that can skip a refusal, or prepare what it tests.
PREPARATION = re.compile(r" \S+( content)? (accept|allow|(un)?set-var|track-sc|sc-)")
PATH_FETCH = re.compile(r"\b(path|base(?!64)|url(?!_?p|_dec|_enc)|capture\.req\.uri|HTTP_URL)")
HOST_FETCH = re.compile(r"(?i)\(host\b|\b(base(?!64)|url32)")
OTHER_PATH = re.compile(r"[A-Z%]|//|./$")
OTHER_HOST = re.compile(r"[A-Z:]")


def labels(lines: list[str], exchange: Exchange) -> list[str]:
    """Returns a label for each part of a request that has another form, if an access rule or a route tests it."""
    if LITERAL_RULES in lines:
        return []

    tests = "\n".join(access_rules(lines))
    path = exchange.target.partition("?")[0]
    found = (
        "/../" in path and PATH_FETCH.search(tests),
        OTHER_PATH.search(path) and PATH_FETCH.search(tests),
        OTHER_HOST.search(exchange.host) and HOST_FETCH.search(tests),
    )
    return [label for label, applies in zip(LABELS, found) if applies]


def access_rules(lines: list[str]) -> list[str]:
    """Returns the lines that can lead to a refusal, with their ACLs."""
    rules = [line for line in lines if REFUSAL.match(line)]
    if rules:
        rules += [line for line in lines if PREPARATION.match(line)]
    rules += [line for line in lines if line.startswith(" use_backend")]
    acls = tuple(f" acl {name} " for name in ACLS if mentions(rules, name))
    return rules + [line for line in lines if line.startswith(acls)]


def with_literal_rules(lines: list[str]) -> list[str]:
    return re.sub(r"(?m)^defaults( base)?$", rf"\g<0>\n{LITERAL_RULES}", "\n".join(lines)).splitlines()
