"""Turns a seed into a scenario.

A scenario is a set of traits. Without any, it is one GET to one healthy server. Every subset of a scenario is also a
scenario, which is all that shrinking needs.
"""
import random
from typing import NamedTuple

Scenario = dict[str, str]

# A body of this size fills every buffer between its sender and its receiver.
LARGE = "900000"
NEVER = "1h"
# The phases in which a request can still be waiting for a server.
EARLY_PHASES = ("pending", "upload")


class Trait(NamedTuple):
    percentage: int
    values: str = ""


class Actor(NamedTuple):
    """The main exchange pauses in one of the phases, and the actor takes one of the actions during that pause."""

    percentage: int
    phases: str
    actions: str


# In milliseconds. They are apart from each other and from the script's steps.
TIMEOUTS = {
    "timeout client": Trait(90, "6000"),
    "timeout server": Trait(90, "4500 7500"),
    "timeout connect": Trait(92, "1500"),
    "timeout queue": Trait(40, "5200"),
    "timeout http-request": Trait(23, "3200"),
    "timeout http-keep-alive": Trait(15, "3200"),
    "timeout tunnel": Trait(15, "9000"),
    "timeout client-fin": Trait(10, "2700"),
    "timeout server-fin": Trait(10, "2700"),
}
# Traits that are lines of the configuration.
LINES = TIMEOUTS | {
    "retries": Trait(25, "0 1 2"),
    "retry-on": Trait(8, "all-retryable-errors conn-failure,empty-response,503"),
    "http-reuse": Trait(8, "never aggressive always"),
    "compression algo": Trait(6, "gzip"),
    "option redispatch": Trait(22),
    "option http-server-close": Trait(14),
    "option httpclose": Trait(8),
    "option abortonclose": Trait(15),
    "option dontlognull": Trait(35),
    "option http-ignore-probes": Trait(7),
    "option http-buffer-request": Trait(5),
    "option nolinger": Trait(5),
}
SETTINGS = {
    "mode": Trait(35, "tcp tcp tcp websocket"),
    "front": Trait(35, "tls tls h2 h2 h2c h2c"),
    "back": Trait(20, "tls tls h2 h2c h2c"),
    "accept-proxy": Trait(5),
    "send-proxy": Trait(6, "send-proxy send-proxy-v2"),
    "splice": Trait(6),
    "second": Trait(60, "active active active backup"),  # The role of server s2.
    "check": Trait(30),
    "maxconn": Trait(16, "1"),
    "observe": Trait(6, "mark-down sudden-death fail-check"),
    "on-marked-down": Trait(8),
    "on-marked-up": Trait(5),
}
BEHAVIOURS = {
    "warm": Trait(45, "same same other"),  # Earlier requests, on the same or another connection.
    "neighbour": Trait(15, "same other"),  # Slow requests at the same time.
    "reach": Trait(7, "refused silent"),  # How s1 treats new connections.
    "upload": Trait(35, f"2000 2000 2000 60000 60000 {LARGE}"),
    "chunked": Trait(25),
    "expect": Trait(8),
    "last": Trait(12),  # The request has `Connection: close`.
    "download": Trait(35, f"60000 60000 60000 {LARGE}"),
    "framing": Trait(45, "chunked chunked last eof"),
    "answer": Trait(10, "503 early"),  # An early response precedes the request's body.
    "slow": Trait(20, "client client server"),  # The peer that reads slowly.
    "drip": Trait(25, "1 2 3 4 5 6 7 8 9"),  # Bodies are sent in pieces. The value selects their sizes.
    "hasty": Trait(10),  # A peer acts without a pause after its last bytes.
    "lingers": Trait(12),  # The client never closes its connection.
}
PEER_ACTIONS = "stall shut close close reset cancel"
ACTORS = {
    "client": Actor(40, "connected request pending upload waiting download idle", PEER_ACTIONS),
    "server": Actor(35, "upload waiting waiting response download download idle", PEER_ACTIONS),
    "event": Actor(22, "pending upload waiting download idle", "sick sick crash maint drain shutdown recover"),
}


def generate(seed: int) -> Scenario:
    dice = random.Random(seed)
    scenario = {}
    for name, trait in (LINES | SETTINGS | BEHAVIOURS).items():
        if dice.randrange(100) < trait.percentage:
            scenario[name] = dice.choice(trait.values.split(" "))
    for name, actor in ACTORS.items():
        if dice.randrange(100) < actor.percentage:
            scenario[name] = f"{dice.choice(actor.phases.split())}:{dice.choice(actor.actions.split())}"

    if "splice" in scenario:
        add_splice_load(scenario, dice)
    add_preconditions(scenario, dice)
    remove_contradictions(scenario)
    avoid_faults_of_haproxy(scenario)

    waits = "reach" in scenario or any(action(scenario, actor) == "stall" for actor in ACTORS)
    if dice.random() > (0.8 if waits else 0.12):
        scenario |= {name: NEVER for name in TIMEOUTS if name in scenario}
    return dict(sorted(scenario.items()))


def add_splice_load(scenario: Scenario, dice: random.Random) -> None:
    """Half of these scenarios alternate between splicing and copying while the receiver's socket fills up."""
    scenario["download"] = LARGE
    if dice.random() < 0.5:
        scenario["slow"] = "client"
        return

    for name in ("front", "back", "slow", "reach", *ACTORS):
        scenario.pop(name, None)
    scenario |= {"mode": "tcp", "bursts": "", "drip": str(dice.randrange(1000))}


def add_preconditions(scenario: Scenario, dice: random.Random) -> None:
    """Adds the situations without which a phase would not occur, or an option would have no effect."""
    phases = [phase(scenario, actor) for actor in ACTORS]
    if "upload" in phases:
        scenario.setdefault("upload", dice.choice(["2000", "2000", LARGE]))
    if "pending" in phases and "reach" not in scenario:
        scenario["maxconn"] = "1"
    if "maxconn" in scenario:
        scenario.setdefault("neighbour", "other")

    event = action(scenario, "event")
    if event == "recover":
        scenario["second"] = "backup"
    if event and dice.random() < 0.3:
        scenario["on-marked-up" if event == "recover" else "on-marked-down"] = ""


def remove_contradictions(scenario: Scenario) -> None:
    if "mode" in scenario and "back" in scenario:
        scenario["back"] = "tls"
    if scenario.get("mode") == "tcp":
        if "front" in scenario:
            scenario["front"] = "tls"
        for name in LINES:
            if "http" in name or name in ("retry-on", "compression algo"):
                scenario.pop(name, None)

    # Whether half of a large body can be sent before there is a server depends on the size of buffers.
    if scenario.get("upload") == LARGE and scenario.keys() & {"maxconn", "reach", "bursts"}:
        scenario["upload"] = "2000"
    # So does whether a proxy sees a close that follows the body.
    if "upload" in scenario and scenario.keys() & {"maxconn", "reach"} and phase(scenario, "client") in EARLY_PHASES:
        scenario["upload"] = "2000"

    # There is no stream to cancel yet.
    if phase(scenario, "client") in ("connected", "request") and "mode" not in scenario:
        scenario["client"] = scenario["client"].replace("cancel", "reset")
    for actor, side in (("client", "front"), ("server", "back")):
        if actor in scenario and not uses_http2(scenario, side):
            scenario[actor] = scenario[actor].replace("cancel", "reset")


def avoid_faults_of_haproxy(scenario: Scenario) -> None:
    """Removes the combinations after which hardly any fact could be compared."""
    crashes = action(scenario, "event") == "crash"
    # HAProxy takes a cleartext HTTP/2 connection for established at once, so it neither times out nor is retried.
    if scenario.get("back") == "h2c" and (crashes or "reach" in scenario):
        scenario["back"] = "h2"
    # HAProxy retries a lost response outside `maxconn`, and without its pauses if the connection was reused.
    if crashes and "neighbour" in scenario:
        scenario.pop("retry-on", None)


def phase(scenario: Scenario, actor: str) -> str:
    return scenario.get(actor, "").partition(":")[0]


def action(scenario: Scenario, actor: str) -> str:
    return scenario.get(actor, "").partition(":")[2]


def uses_http2(scenario: Scenario, side: str) -> bool:
    return scenario.get(side) in ("h2", "h2c")


def is_timed(scenario: Scenario) -> bool:
    """Returns whether a timeout or the delay before a retry can expire, so that the script must keep real time."""
    has_timeout = any(scenario.get(name, NEVER) != NEVER for name in TIMEOUTS)
    return has_timeout or "reach" in scenario or action(scenario, "event") == "crash"


def describe(scenario: Scenario) -> str:
    return "; ".join(f"{name}={value}".rstrip("=") for name, value in sorted(scenario.items()))
