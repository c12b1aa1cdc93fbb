"""Observes the choices that the programs may make differently, in the exchange that makes them.

These are the entry that a full table evicts, the backend of a TCP frontend's first request, and the proxy that serves
an inherited statistics page. Their consequences can appear in any later fact, so patterns for those would hide
real faults.
"""
import re

from framework import Facts, Key
from lab.proxy import Process

from . import records

LAYER = "choice"
# The facts of an exchange. Each can affect those after it.
NAMES = ("route", "backend", "page", "added", "kept", "count")
# The size of the only tables that a case can fill.
SMALL_SIZE = 2


class Evictions:
    def __init__(self, process: Process, lines: list[str]) -> None:
        self.process = process
        # HAProxy makes room for the key of a `stick` rule even if the table has it.
        self.spare = 1 if any(line.startswith((" stick on", " stick store")) for line in lines) else 0
        small_tables = re.findall(rf"# table: ([^,]+),.* size:{SMALL_SIZE},", process.command("show table"))
        self.keys = {table: set() for table in small_tables}

    def after_exchange(self, place: str) -> Facts:
        """Returns each small table's new keys and, if there was no room for them, all its entries."""
        facts = {}
        for table, before in self.keys.items():
            entries = records.entries(self.process, table)
            added = entries.keys() - before
            facts[Key(LAYER, place, f"{table}.added")] = str(sorted(added))

            needed = len(added) + self.spare
            if needed and len(before) + needed > SMALL_SIZE:
                # The values reveal an entry that was evicted and then created again.
                rows = [f"{key} {re.sub(r'exp=[0-9]+ ', '', text)}" for key, text in sorted(entries.items())]
                facts[Key(LAYER, place, f"{table}.kept")] = f"{len(rows)} entries {rows}"
            facts[Key(LAYER, place, f"{table}.count")] = len(entries)
            self.keys[table] = set(entries)
        return facts


class Route:
    """The backend of a stepwise connection that a TCP frontend may upgrade to HTTP, and the step that selected it."""

    def __init__(self, process: Process) -> None:
        self.process = process
        self.before = sessions(process)
        self.backend = "none"
        self.step = "never"

    def after_step(self, step: str) -> None:
        if self.step != "never":
            return
        if used := [name for name, count in sessions(self.process).items() if count != self.before[name]]:
            self.backend = " ".join(used)
            self.step = step


def sessions(process: Process) -> dict[str, str]:
    return {row["pxname"]: row["stot"] for row in process.statistics("-1 2 -1")}


class Backends:
    def __init__(self, process: Process, lines: list[str]) -> None:
        self.process = process
        self.has_choice = " mode tcp" in lines and any(line.startswith(" use_backend") for line in lines)
        self.inherits_page = bool(re.search(r"^defaults.*\n( .*\n)* stats uri", "\n".join(lines), re.MULTILINE))
        self.sessions = {}

    def after_exchange(self, place: str, target: str, is_first: bool) -> Facts:
        """Returns the backend that has counted the request. `is_first` marks the first of an HTTP/1 connection."""
        if not (self.has_choice or self.inherits_page):
            return {}

        before = self.sessions
        self.sessions = sessions(self.process)
        used = [name for name, count in self.sessions.items() if count != before.get(name, "0")]
        backend = " ".join(used) or "none"
        if self.has_choice and is_first:
            return {Key(LAYER, place, "backend"): backend}
        if self.inherits_page and target.startswith("/stats"):
            return {Key(LAYER, place, "page"): backend}
        return {}
