"""Collects what a proxy logs and counts for a fixed list of requests, and compares those records."""
import contextlib
import csv
import re
import socket
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass

from lab import proxy
from lab.waits import until
from loads import TIMEOUT, Failure, Response, connect, exchange
from scenarios import LOG_PORT, STATS_PORT

# Columns of `show stat` that depend neither on time nor on the thread that accepts a connection.
COUNTERS = re.compile(r"[qs]cur|stot|bin|bout|d(req|resp|con|ses)|e(req|con|resp|int)|wre(tr|dis|w)|status|weight|act|bck"
                      r"|lbtot|hrsp_.*|(req|conn)_tot|(cli|srv)_abrt|comp_(in|byp|rsp)|intercepted|cache_(lookups|hits)")
MASKS = {
    r"(?<=>)\w{3} [ \d]\d [\d:]{8} (.*?)\[\d+\]": r"DATE \1[PID]",
    r"\d\d/\w{3}/\d{4}:[\d:.]+": "DATE",
    r"(?<=>1 )\d{4}-\S+ (\S+ \S+) \d+": r"DATE \1 PID",
    # A captured Date header, as text or in base64.
    r"\w{3}, \d\d \w{3} \d{4} [\d:]{8} GMT|\w{34}BHTVQ=": "DATE",
    r":\d{5}\b": ":PORT",
}
# The timers of the standard formats follow BACKEND/SERVER.
TIMERS = re.compile(r"(\[DATE\] \S+ \S+ )([-+\d/]+)")
REQUESTS_PER_CONNECTION = 4


@dataclass(frozen=True)
class Records:
    lines: list[str]
    counters: dict[str, str]

    def without_servers(self) -> "Records":
        """Removes what depends on the choice of servers or on queueing."""
        return Records([re.sub(r"/s\d+ ", "/SERVER ", line) for line in self.lines], {
            name: value for name, value in self.counters.items() if re.fullmatch("(?!lbtot).*/(FRONT|BACK)END", name)})

    def without_response_sizes(self) -> "Records":
        return Records([re.sub(r"(/\+?T \d{3}) \S+", r"\1 SIZE", line) for line in self.lines],
                       {name: value for name, value in self.counters.items() if "bout of" not in name})


def masked(line: str) -> str:
    for pattern, replacement in MASKS.items():
        line = re.sub(pattern, replacement, line)
    # A timer of -1 is kept, because it shows the stage at which a request ended.
    return TIMERS.sub(lambda found: found[1] + re.sub(r"(?<![-\d])\d+", "T", found[2]), line)


class Recorder:
    """The log target and runtime API client of the proxy at `host` in the current network namespace."""

    def __init__(self, stack: contextlib.ExitStack, host: str) -> None:
        self.host, self.log = host, stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        self.log.bind((host, LOG_PORT))
        self.log.setblocking(False)
        self.lines: list[str] = []

    def stats(self, selection: str = "") -> list[dict[str, str]]:
        return list(csv.DictReader(proxy.command((self.host, STATS_PORT), f"show stat {selection}", TIMEOUT).splitlines()))

    def frontend_total(self, column: str) -> int:
        return sum(int(row[column] or 0) for row in self.stats("-1 1 -1"))

    def settle(self) -> None:
        """Waits until all clients are gone, and receives their log lines."""
        if not until(lambda: not self.frontend_total("scur"), TIMEOUT, 0.005):
            raise Failure("a closed connection is still counted")
        with contextlib.suppress(BlockingIOError):
            while True:
                self.lines.append(masked(self.log.recv(65536).decode("latin-1")))

    def send(self, address: tuple[str, int], tls: bool, requests: list[bytes], timeout: float = TIMEOUT) -> list[Response]:
        """Sends one request at a time, and several per connection if the proxy allows it."""
        responses: list[Response] = []
        while rest := requests[len(responses):]:
            self.settle()
            with connect(address, tls, timeout) as stream:
                for request in rest[:REQUESTS_PER_CONNECTION]:
                    responses.append(exchange(stream, request))
                    # A proxy may close the connection after an error page without announcing it.
                    if stream.fileno() < 0 or responses[-1][0] != 200:
                        break
        return responses

    def records(self, columns: re.Pattern[str] = COUNTERS) -> Records:
        self.settle()
        return Records(self.lines.copy(), {
            f"{column} of {row['# pxname']}/{row['svname']}": value
            for row in self.stats() for column, value in row.items() if columns.fullmatch(column)})


def differences(ours: Records, theirs: Records) -> Iterator[str]:
    for program, first, second in ("lb", ours, theirs), ("HAProxy", theirs, ours):
        if extra := Counter(first.lines) - Counter(second.lines):
            yield f"only {program} logs {extra.total()} lines, such as {next(iter(extra))!r}"
    for name in ours.counters | theirs.counters:
        if ours.counters.get(name) != theirs.counters.get(name):
            yield f"{name} is {ours.counters.get(name)!r} in lb and {theirs.counters.get(name)!r} in HAProxy"


def compare(name: str, ours: Records, theirs: Records) -> None:
    # lb counts a response's bytes after compression, and HAProxy before.
    if any(counter.startswith("comp_rsp") and int(value or 0) for counter, value in theirs.counters.items()):
        ours, theirs = ours.without_response_sizes(), theirs.without_response_sizes()
    if found := list(differences(ours, theirs)):
        raise Failure("\n  ".join([f"{len(found)} differences", *found[:12]]))
    print(f"{name:22} {len(ours.lines)} log lines and {len(ours.counters)} counters agree", flush=True)
