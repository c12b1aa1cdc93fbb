"""Draws the sections of a configuration."""
import random
import re

from .case import DEAD_SERVER, SERVER_PORT, SERVERS
from .grammar import THEMES, Grammar

ACLS = ["a1", "a2"]
TABLES = ["t1", "t2"]
LOGGING = [" log global", " option httplog"]
# The programs may evict different entries from a full table, but they must track the same requests.
SHOW_TRACKED = " http-after-response set-header X-Tracked %[sc0_tracked]%[sc1_tracked]%[sc2_tracked]"


def mentions(lines: list[str], name: str) -> bool:
    return any(re.search(rf"\b{name}\b", line) for line in lines)


class Writer:
    """The writer of one file. A themed file dwells on two themes, and any other resembles real files."""

    def __init__(self, rng: random.Random, is_themed: bool) -> None:
        self.rng = rng
        self.backends = rng.choice([["b1"], ["b1", "b2"]])
        themes = rng.sample(THEMES, 2) if is_themed else []
        self.grammar = Grammar(rng, themes, {"backend": self.backends, "acl": ACLS})

    def configuration(self) -> list[str]:
        lines = self._with_named_defaults() if self._chance(0.2) else self._with_anonymous_defaults()
        for name in TABLES:
            if mentions(lines, name):
                lines += [f"backend {name}", *self.grammar.expand("<stick-table>")]

        if mentions(lines, "size 2") and " mode tcp" not in lines:
            frontend = next(number for number, line in enumerate(lines) if line.startswith(("frontend", "listen")))
            lines.insert(frontend + 1, SHOW_TRACKED)
        return lines

    def _with_named_defaults(self) -> list[str]:
        lines = ["defaults base", *LOGGING, *self._directives("d", 5)]
        lines += ["defaults front from base", *self._directives("dn", 3)]
        lines += ["defaults back from base", *self._directives("dn", 3)]
        lines += ["frontend site from front", *self._frontend()]
        for name in self.backends:
            lines += [f"backend {name} from back", *self._directives("b", 6), *self._servers()]
        return lines

    def _with_anonymous_defaults(self) -> list[str]:
        lines = ["defaults", *LOGGING, *self._directives("d", 5)]
        if self._chance(0.25):
            lines += ["listen site", *self._directives("fb", 12), *self._servers()]
        else:
            lines += ["frontend site", *self._frontend()]

        if self._chance(0.25):
            lines += ["defaults", *LOGGING, *self._directives("d", 4)]
        for name in self.backends:
            lines += [f"backend {name}", *self._directives("b", 6), *self._servers()]
        return lines

    def _frontend(self) -> list[str]:
        lines = self._directives("f", 10)
        if self._chance(0.12):
            # Most TCP frontends leave HTTP to their backends.
            if self._chance(0.7):
                lines = [line for line in lines if not re.match(" (http-|redirect|stats|monitor)", line)]
            lines.insert(0, " mode tcp")
        if self._chance(0.95):
            lines.append(" default_backend b1")
        return lines

    def _directives(self, places: str, max_count: int) -> list[str]:
        """Returns random directives, after the ACLs and the table that they need."""
        lines = self.grammar.directives(places, self.rng.randint(0, max_count))

        declarations = []
        for name in ACLS:
            if mentions(lines, name):
                for _ in range(self.rng.choice([1, 1, 2])):
                    declarations += self.grammar.expand(f"acl {name} <test>")
        if "d" not in places and mentions(lines, r"(stick|track-sc\d)"):
            declarations += self.grammar.expand("<stick-table>")
        return declarations + lines

    def _servers(self) -> list[str]:
        lines = []
        for number, address in enumerate(SERVERS[:self.rng.randint(1, 3)], 1):
            if self._chance(0.05):
                address = DEAD_SERVER
            cookie = f"cookie c{number}" if self._chance(0.7) else ""
            lines += self.grammar.expand(f"server s{number} {address}:{SERVER_PORT} {cookie} <server>")
        return lines

    def _chance(self, probability: float) -> bool:
        return self.rng.random() < probability
