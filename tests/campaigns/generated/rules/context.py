"""Describes the circumstances of a difference, for readers and for the patterns of accepted.toml."""
import re

from framework import Difference, Facts, Key

from . import spellings
from .case import CLEAR_PORT, DEAD_SERVER, NOTE_LAYER, Exchange, Site

# The directives that write a part of a message without naming it.
IMPLICIT_WRITERS = {
    "location": r"redirect ",
    "body": r"lf-string",
    "content-length": r"lf-string",
    "status": r"set-status|http-response (deny|return|redirect)",
    "line": r"set-status",
}


def of_message(site: Site, key: Key, expected: Facts, servers: Difference | None) -> str:
    """Returns the exchange with its expected outcome, and the lines that can affect this part of the message."""
    parts = [
        f"status={expected.get(Key('client', key.place, 'status'))}",
        f"servers={expected.get(Key('server', key.place, 'servers'))}",
        str(site.exchanges[int(key.place)]),
        *spellings.labels(site.lines, site.exchanges[int(key.place)]),
        f"first={expected.get(Key(NOTE_LAYER, key.place, 'first'))}",
    ]
    if follows_overlooked_write(site, int(key.place)):
        parts.append("overlooked-write")
    if follows_compressed_response(site, int(key.place), expected):
        parts.append("compressed-before")
    if expected.get(Key("client", key.place, "body"), "").startswith("0 "):
        parts.append("empty-body")
    if site.is_stepwise and expected.get(Key("counter", "site/FRONTEND", "frontend.dresp")) == "0":
        parts.append("no-response-denied")
    if servers and is_tie(site, servers, expected):
        parts.append("leastconn-tie")
    parts.append("rules:" + ";".join(sources(site.lines, key.name)))
    return " ".join(parts)


def of_route(site: Site, key: Key, expected: Facts) -> str:
    """Returns the step after which the oracle selected the backend, and the exchange."""
    return f"routed={expected.get(Key(NOTE_LAYER, key.place, 'routed'))} {site.exchanges[int(key.place)]}"


def of_record(key: Key, expected: Facts) -> str:
    """Returns the rest of the expected log line, row or entry."""
    return " ".join(
        f"{other.name.rpartition('.')[2]}={value}"
        for other, value in expected.items()
        if other.layer == key.layer and other.place == key.place and value not in ("", "0")
    )


def sources(lines: list[str], name: str) -> list[str]:
    """Returns the lines that write a part of a message, and those that write what they read."""
    pending = [header_writer(name), "response allow"]
    if name in IMPLICIT_WRITERS:
        pending.append(IMPLICIT_WRITERS[name])

    found = []
    while pending:
        pattern = pending.pop()
        for line in lines:
            if line not in found and re.search(pattern, line, re.IGNORECASE):
                found.append(line)
                pending += input_writers(line)
    return found


def header_writer(name: str) -> str:
    return rf"(-header|-value| hdr) {re.escape(name)}( |$)"


def input_writers(line: str) -> list[str]:
    patterns = [rf"set-var(-fmt)?\({name}" for name in re.findall(r"\b(?:txn|sess|req|res|proc)\.[a-e]\b", line)]
    patterns += [rf"acl {name} " for name in re.findall(r"\ba\d\b", line)]
    patterns += map(header_writer, re.findall(r"hdr\w*\(([\w-]+)", line))
    if re.search(r"capture\.re.\.hdr|%h[rs]", line):
        patterns.append(" capture ")
    return patterns


def follows_overlooked_write(site: Site, number: int) -> bool:
    """Returns whether an earlier request has changed the page in a way that HAProxy's cache ignores."""
    exchange = site.exchanges[number]
    return any(
        earlier.method in ("POST", "PUT", "DELETE")
        and (earlier.host, earlier.target) == (exchange.host, exchange.target)
        and (earlier.client.version == "1.0" or has_http_scheme(earlier) != has_http_scheme(exchange))
        for earlier in site.exchanges[:number]
    )


def follows_compressed_response(site: Site, number: int, expected: Facts) -> bool:
    """Returns whether a client has received the page compressed, in a response that a shared cache may store."""
    exchange = site.exchanges[number]
    return any(
        (earlier.method, earlier.host, earlier.target) == ("GET", exchange.host, exchange.target)
        and Key("client", str(place), "content-encoding") in expected
        and not re.search(r"Authorization|private|no-store", f"{earlier.headers} {earlier.reply}")
        for place, earlier in enumerate(site.exchanges[:number])
    )


def has_http_scheme(exchange: Exchange) -> bool:
    """Caches take every HTTP/1 request for `https`."""
    return exchange.client.version == "2" and exchange.client.port == CLEAR_PORT


def is_tie(site: Site, servers: Difference, expected: Facts) -> bool:
    """Returns whether both programs have used only the eligible servers of one backend with `balance leastconn`."""
    used = f"{servers.expected or DEAD_SERVER} {servers.got or DEAD_SERVER}".split()

    eligible = {}
    for line in site.lines:
        if not line.startswith(" "):
            proxy = line.partition(" ")[2].partition(" ")[0]
        elif line.startswith(" server ") and not line.endswith(("disabled", "weight 0")):
            if expected.get(Key("counter", f"{proxy}/BACKEND", "backend.algo")) == "leastconn":
                address = line.split()[2].partition(":")[0]
                eligible.setdefault((proxy, line.endswith("backup")), set()).add(address)
    return any(len(addresses) > 1 and addresses.issuperset(used) for addresses in eligible.values())
