"""Draws cases in which content rules and `use_backend` decide on data that arrives late or in pieces."""
import random
from dataclasses import replace

from .case import CUTS, SERVERS, SHORT_DELAY_MS, SOURCES, STEPWISE_PORT, Client, Exchange, Site
from .configuration import mentions
from .grammar import Grammar

EXCHANGES = 8
ACLS = ["a1", "a2"]
BACKENDS = ["b1", "b2"]
# A delay either never expires, or expires at every pause of the client and the server.
DELAYS = ["5m"] * 5 + [f"{SHORT_DELAY_MS}ms", None]
TABLE = " stick-table type ip size 1k store gpc0,gpc1,gpt0,conn_cnt"
# Without these lines, HAProxy runs the response rules of an HTTP backend before the response has arrived.
AWAIT_RESPONSE = [" tcp-response inspect-delay 5m", " tcp-response content reject unless { status gt 0 }"]
HOSTS = ["example.com", "example.com", "shop.test"]
TARGETS = ["/", "/api", "/api", "/admin", "/health"]


class Inspection:
    """The writer of one stepwise case."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.mode = rng.choice(["tcp", "tcp", "http"])
        self.backend_modes = ["http" if self._chance(0.15) else self.mode for _ in BACKENDS]
        self.is_upgraded = self.mode == "tcp" and "http" in self.backend_modes

    def site(self) -> Site:
        lines = ["defaults", " log global", *self._frontend()]
        for name, mode, address in zip(BACKENDS, self.backend_modes, SERVERS):
            lines += [f"backend {name}", *self._backend(mode), f" server s1 {address}:{STEPWISE_PORT}"]
        lines += ["backend t1", TABLE]
        return Site(lines, [self._exchange() for _ in range(EXCHANGES)], is_stepwise=True)

    def _frontend(self) -> list[str]:
        grammar = self._grammar("upgrade" if self.is_upgraded else self.mode)
        rules = self._delay("tcp-request")
        rules += self._draw(grammar, "<content-rule>", 1, 3)
        if self.mode == "http":
            rules += self._draw(grammar, "<frontend-step>", 0, 2)
        if self.is_upgraded:
            # lb may run `use_backend` again after the upgrade, so those lines and their ACLs have no side effects.
            grammar.lists["effect"] = grammar.lists["known"]
        rules += self._draw(grammar, "use_backend b2 <condition>", 0, 2)

        lines = ["frontend site", f" mode {self.mode}", *grammar.expand("<inspection-log>")]
        lines += grammar.expand("<inspection-tracking>")
        return [*lines, *self._acls(grammar, rules), *rules, " default_backend b1"]

    def _backend(self, mode: str) -> list[str]:
        grammar = self._grammar(mode)
        rules = []
        if self._chance(0.35):
            rules += self._delay("tcp-request")
            rules += self._draw(grammar, "<content-rule>", 1, 2)
        if mode == "http":
            rules += self._draw(grammar, "<backend-step>", 0, 1)
        if self._chance(0.25):
            rules += AWAIT_RESPONSE if mode == "http" else self._delay("tcp-response")
            rules += self._draw(grammar, "<response-rule>", 1, 2)
        return [f" mode {mode}", *self._acls(grammar, rules), *rules]

    def _grammar(self, mode: str) -> Grammar:
        names = {"acl": ACLS, "request-data": [f"<{mode}-request-data>"], "response-data": [f"<{mode}-response-data>"]}
        return Grammar(self.rng, [], names)

    def _delay(self, keyword: str) -> list[str]:
        delay = self.rng.choice(DELAYS)
        return [f" {keyword} inspect-delay {delay}"] if delay else []

    def _draw(self, grammar: Grammar, template: str, min_count: int, max_count: int) -> list[str]:
        return [line for _ in range(self.rng.randint(min_count, max_count)) for line in grammar.expand(template)]

    def _acls(self, grammar: Grammar, rules: list[str]) -> list[str]:
        used = [name for name in ACLS if mentions(rules, name)]
        return [line for name in used for line in self._draw(grammar, f"acl {name} <acl-line>", 1, 3)]

    def _exchange(self) -> Exchange:
        pick = self.rng.choice
        exchange = Exchange(
            client=Client(pick(SOURCES)),
            host=pick(HOSTS),
            status=pick([200, 200, 404]),
            cuts=self._cuts(0.3),
            reply_cuts=self._cuts(0.15),
        )
        if self.mode == "tcp" and self._chance(0.15 if self.is_upgraded else 0.45):
            return replace(exchange, protocol=pick(["tls", "tls", "tls", "ssh"]))

        exchange = replace(exchange, target=pick(TARGETS))
        if self._chance(0.6):
            return replace(exchange, method="POST", upload=pick([16, 16, 900]), chunked=self._chance(0.2))
        return exchange

    def _cuts(self, probability: float) -> tuple[str, ...]:
        return tuple(cut for cut in CUTS if self._chance(probability))

    def _chance(self, probability: float) -> bool:
        return self.rng.random() < probability
