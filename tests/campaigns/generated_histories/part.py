"""A part of a seed: one proxy, with the steps of its users and its operator."""
import random
from collections.abc import Callable
from dataclasses import dataclass

from scenario import GROUP_SIZE, LAST_PHASE, OPENING, ROUNDS, SERVERS, Scenario

OK = "http-request return status 200 content-type text/plain string ok"
SERVER = f"server s1 {SERVERS}:8001"
PHASES = [phase for phase in range(LAST_PHASE + 1) if phase % 3 != OPENING]
OPERATOR = -1  # the user of steps that concern all users

Feature = Callable[["Part", random.Random], None]


@dataclass(frozen=True)
class Step:
    phase: int
    user: int
    verb: str  # a method of `steps.Steps`
    arguments: tuple[object, ...]

    def __str__(self) -> str:
        return " ".join(map(str, (self.verb, *self.arguments))).replace("\n", " ")


class Part:
    """One `listen` section. `config` replaces the words SHARED and TICKETS in it, and `pki` expands PKI(...)."""

    def __init__(self, scenario: Scenario, seed: int, index: int, features: list[Feature]) -> None:
        self.scenario = scenario
        self.seed = seed
        self.index = index
        self.rng = random.Random(f"part {seed} {index}")
        self.name = f"p{seed}x{index}"
        self.number = seed % GROUP_SIZE * 10 + index
        self.port = 11000 + self.number
        self.bind_options = ""
        self.has_http3 = False
        self.roams = True  # whether a user's connections take turns among the active nodes
        self.peers: str | None = None  # the `peers` section of the table
        self.has_entry_per_user = False
        self.limit = 0
        self.traits: list[str] = []
        self.global_lines: list[str] = []
        self.lines: list[str] = []
        self.steps: list[Step] = []
        self.files: dict[str, str] = {}
        self.delays = [self.rng.choice([0, 0, 0.02, 0.1, 0.4, 1]) for _ in range(ROUNDS)]  # from an event to its steps

        feature = self.rng.choice(features)
        self.feature = feature.__name__
        feature(self, self.rng)

    def __str__(self) -> str:
        return " ".join([self.feature, *self.traits])

    def address(self, user: int) -> str:
        return f"10.81.{self.number}.{user + 1}"

    def pick(self, *choices: str) -> str:
        self.traits.append(self.rng.choice(choices))
        return self.traits[-1]

    def pick_limit(self, *choices: int) -> int:
        self.limit = self.rng.choice(choices)
        self.traits.append(f"limit={self.limit}")
        return self.limit

    def table(self, store: str, key: str = "ip", size: str = "1k", expire: str = "2h", may_use_peers: bool = True) -> None:
        """Adds a table without peers, with the local peer that keeps it through HAProxy's reloads, or with all nodes as peers."""
        # Peers overwrite each other's counts, as in HAProxy.
        may_use_peers &= not self.scenario.has_several_active_nodes
        choices = ["no-peers"] * 4 + ["local-peer", "peers" if may_use_peers else "no-peers"]
        self.peers = {"local-peer": "own", "peers": "edge"}.get(self.pick(*choices))
        self.has_entry_per_user = key == "ip" and bool(store)
        self.lines.append(f"stick-table type {key} size {size} expire {expire} {store} SHARED")

    def use_lua(self) -> None:
        """Lets a request for /lua call a function of writes.lua."""
        self.global_lines.append("lua-load writes.lua")
        self.lines += ["http-request lua.write if { path /lua }", OK + " if { path /lua }"]

    def step(self, phase: int, user: int, verb: str, *arguments: object) -> None:
        self.steps.append(Step(phase, user, verb, arguments))
        self.has_http3 |= any(str(argument).startswith("h3") for argument in arguments)

    def command(self, phase: int, user: int, *lines: str) -> None:
        self.step(phase, user, "command", self.rng.choice(["holder", "holder", "standby"]), *lines)

    def change(self, phase: int, user: int, *lines: str) -> None:
        """Adds commands or, for a single path, the request whose rules or script make the change."""
        if lines[0].startswith("/"):
            self.step(phase, user, "write", *lines)
        else:
            self.command(phase, user, *lines)
