"""Clients that wait for a server (`option wait-for-server`). HAProxy lacks the option, so a model predicts the facts.

The only server becomes unusable, clients join the queue, the main client meets its `fate`, and the server returns. As
in `scenario`, every subset of a scenario is also a scenario.
"""
import asyncio
import random
import re

from framework import Facts, Key

from . import config, messages
from .batches import Batch, play_all
from .clients import open_channel, request_head
from .play import Play
from .scenario import Scenario, Trait, remove_contradictions, uses_http2
from .script import SOURCES, STEP

TRAITS = {
    "outage": Trait(80, "maint drain refused refused"),  # By default, the server is marked down.
    "fate": Trait(85, "close close shut reset cancel timeout timeout kill kill"),  # By default, the client is served.
    "crowd": Trait(60),  # One client waits before the main one, and one after it.
    "warm": Trait(30, "other"),
    "upload": Trait(30, "2000"),
    "silent": Trait(40),  # A TCP client leaves before it has sent anything.
    "mode": Trait(35, "tcp"),
    "front": Trait(40, "tls h2 h2c"),
    "back": Trait(20, "tls h2"),
    "send-proxy": Trait(10, "send-proxy send-proxy-v2"),
    "pingora": Trait(25),
    "maxconn": Trait(35, "1"),  # A slot that a departed client has kept then blocks the others.
    "on-marked-down": Trait(10),
    "retries": Trait(20, "1 2"),
    "option redispatch": Trait(30),
    "option abortonclose": Trait(25),
    "option http-buffer-request": Trait(10),
}
# The commands that begin and end an outage. During `refused`, the server stays marked up.
COMMANDS = {
    "down": ("health down", "health up"),
    "maint": ("state maint", "state ready"),
    "drain": ("state drain", "state ready"),
}
CROWD = ("neighbour", "next")
# The time after which a client counts as never answered, in seconds of the play's clock.
PATIENCE = 20
TERMINATION = Key("log", "main", "termination")


def generate(seed: int) -> Scenario:
    dice = random.Random(seed)
    scenario = {}
    for name, trait in TRAITS.items():
        if dice.randrange(100) < trait.percentage:
            scenario[name] = dice.choice(trait.values.split(" "))
    remove_contradictions(scenario)
    return dict(sorted(scenario.items()))


def fate(scenario: Scenario) -> str:
    name = scenario.get("fate", "served")
    return "reset" if name == "cancel" and not uses_http2(scenario, "front") else name


def is_silent(scenario: Scenario) -> bool:
    return "silent" in scenario and "mode" in scenario and fate(scenario) != "served"


def stays(scenario: Scenario) -> bool:
    """Returns whether the main client keeps its place until the server returns."""
    if fate(scenario) in ("close", "shut"):
        # A TCP client may close after its last data, and still expect them to be delivered.
        return "mode" in scenario and not is_silent(scenario) and "option abortonclose" not in scenario
    return fate(scenario) == "served"


def predict(scenario: Scenario) -> Facts:
    crowd = CROWD if "crowd" in scenario else ()
    facts: Facts = {
        Key("outcome", "server", "arrivals"): "s1" if stays(scenario) else "none",
        Key("outcome", "probe", "status"): "200-s1",
    }
    if fate(scenario) == "timeout":
        page = "none" if "mode" in scenario else "503-proxy"
        facts |= {Key("outcome", role, "status"): page for role in ("main", *crowd)}
        remaining = 0
    else:
        facts |= {Key("outcome", role, "status"): "200-s1" for role in crowd}
        facts[Key("counter", "before", "waiting")] = len(crowd) + 1
        remaining = len(crowd) + stays(scenario)
    facts[Key("counter", "after", "waiting")] = remaining

    if fate(scenario) == "served":
        facts[Key("outcome", "main", "status")] = "200-s1"
        facts[Key("outcome", "main", "body")] = "all"
    elif not stays(scenario):
        facts[TERMINATION] = {"timeout": "sQ", "kill": "K"}.get(fate(scenario), "C")
    return facts


def select(scenario: Scenario, facts: Facts) -> Facts:
    """Returns the broken invariants, and the facts that the model predicts."""
    states = [line.split()[0] for line in str(facts.get(Key("log", "main", "lines"), "none")).split(", ")]
    # The phase that is logged after a departure or a kill depends on the mode.
    facts = facts | {TERMINATION: " ".join(state[0] if state[0] in "CK" else state for state in states)}
    broken = {key: value for key, value in facts.items() if key.layer == "invariant"}
    return broken | {key: facts.get(key, "none") for key in predict(scenario)}


def play_batches(batches: list[Batch]) -> list[list[Facts | None]]:
    """Plays the batches of the variant. The model stands in for the other program."""
    played = iter(play_all([batch for batch in batches if batch[0].variant], WaitingPlay, is_timed=False))
    results: list[list[Facts | None]] = []
    for program, scenarios in batches:
        if program.variant:
            results.append([select(scenario, facts or {}) for scenario, facts in zip(scenarios, next(played))])
        else:
            results.append([predict(scenario) for scenario in scenarios])
    return results


class WaitingPlay(Play):
    @staticmethod
    def section(scenario: Scenario, address: str) -> str:
        lines = ["option wait-for-server", "timeout connect 1h"]
        lines.append("timeout queue 1s" if fate(scenario) == "timeout" else "timeout queue 1h")
        if "pingora" in scenario and "mode" not in scenario:
            lines.append("engine pingora")
        return config.section(scenario | {"check": ""}, address) + "".join(f"    {line}\n" for line in lines)

    async def run(self) -> bool:
        """Waits for each step's effect, so that a busy machine spoils no play."""
        self.servers.listen()
        if "warm" in self.scenario:
            await self._finish([self.script.spawn(self.clients.request("warm"))])
        await self._begin_outage()

        requests = await self._join_queue()
        if fate(self.scenario) == "timeout":
            await self._finish(requests)
        else:
            await self._count_waiting("before")
            self._meet_fate()
        await asyncio.sleep(STEP)
        await self._count_waiting("after")

        self._end_outage()
        await asyncio.sleep(STEP)
        await self._finish(requests)
        await self._finish([self.script.spawn(self.clients.request("probe"))])
        await self._clean_up()
        return True

    async def _begin_outage(self) -> None:
        if outage := COMMANDS.get(self.scenario.get("outage", "down")):
            self._set_server(outage[0])
        else:
            self.servers.stop("s1", "close")
        await asyncio.sleep(STEP)

    def _end_outage(self) -> None:
        if outage := COMMANDS.get(self.scenario.get("outage", "down")):
            self._set_server(outage[1])
        else:
            self.servers.accept_connections("s1")

    def _set_server(self, setting: str) -> None:
        self.process.command(f"set server {self.script.address}/s1 {setting}")

    async def _join_queue(self) -> list[asyncio.Task[None]]:
        first, last = CROWD
        requests = []
        for role in (first, "main", last) if "crowd" in self.scenario else ("main",):
            requests.append(self.script.spawn(self._request_main() if role == "main" else self.clients.request(role)))
            await asyncio.sleep(STEP)
        return requests

    async def _request_main(self) -> None:
        channel = open_channel(await self.clients.connect("main"))
        self.script.pipes["client"] = channel.pipe
        if not is_silent(self.scenario):
            body = messages.content(self.scenario, "main", "upload")
            await messages.send(self.script, channel, request_head("main", self.scenario), body, "main")
        await self.clients.read_response(channel, "main")
        channel.pipe.act("close")

    def _meet_fate(self) -> None:
        name = fate(self.scenario)
        if name == "kill":
            pattern = rf"^(\w+): .* src={re.escape(SOURCES['main'])}:\d+ .* be={re.escape(self.script.address)} "
            for session in re.findall(pattern, self.process.command("show sess"), re.MULTILINE):
                self.process.command(f"shutdown session {session}")
        elif name != "served":
            self.script.pipes["client"].act(name)

    async def _count_waiting(self, moment: str) -> None:
        """Records the queue's longest length in a few samples. A client leaves it briefly to try a refusing server."""
        lengths = []
        for _ in range(3):
            [row] = self.process.statistics(f"{self.script.address} 2 -1")
            lengths.append(int(row["qcur"]))
            await asyncio.sleep(STEP / 4)
        self.script.record("counter", moment, "waiting", max(lengths))

    async def _finish(self, requests: list[asyncio.Task[None]]) -> None:
        _, pending = await asyncio.wait(requests, timeout=PATIENCE)
        if pending:
            self.script.record("invariant", "client", "unanswered", len(pending))
