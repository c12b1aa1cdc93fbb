"""An engine with events and a group, and an agent that sets variables of each type, or fails."""
from ..case import CONFIG, Exchange, Site
from ..dice import Dice
from ..mocks.agent import SCOPES
from .common import BACKEND, DEFAULTS, FRONTEND, GLOBAL, exchange

VALUES = [
    None, "null", "bool false", "bool true", "int32 7", "uint32 70000", "int64 -5", "int64 0", "uint64 1099511627776",
    "ipv4 10.1.2.3", "ipv6 2001:db8::1", "string deny", "string", "binary raw",
]


def draw(dice: Dice) -> Site:
    exchanges = [exchange_with_agent(dice) for _ in range(5)]
    times_out = any(one.agent_failure == "silent" for one in exchanges)
    engine = [
        "[e]",
        "spoe-agent a",
        "  use-backend agents",
        f"  timeout processing {'700ms' if times_out else '4s'}",
        "  messages m1 m2",
        "  groups g",
        *dice.optional("spoe-agent", 1, 4),
        *message(dice, "m1", dice.optional("spoe-event", 1, 1)),
        *message(dice, "m2", dice.optional("spoe-event", 1, 1)),
        *message(dice, "m3", []),
        "spoe-group g",
        "  messages m3",
    ]
    prefix = "p" if "? option var-prefix p" in engine else "a"
    files = {CONFIG: configuration(dice, prefix), "spoe.cfg": engine}
    return Site("spoe", files, [*exchanges], max_delay=0.35 if times_out else 1)


def message(dice: Dice, name: str, events: list[str]) -> list[str]:
    event = "".join(events)
    if "http-response" in event:
        arguments = "spoe-argument-response"
    elif "session" in event or "tcp-response" in event:
        arguments = "spoe-argument"
    else:
        arguments = "spoe-argument-request"
    lines = [dice.text(f"? args x§=«@{arguments}»") for _ in range(dice.randint(1, 3))]
    return [f"spoe-message {name}", *lines, *events]


def configuration(dice: Dice, prefix: str) -> list[str]:
    rules = ["  filter spoe engine e config spoe.cfg"]
    rules += [line.replace("PREFIX", prefix) for line in dice.optional("spoe-rule", 0, 3)]
    if any("tcp-request content send" in rule for rule in rules):
        # Without it, HAProxy does not wait for the agent.
        rules.append("  tcp-request inspect-delay 4s")
    for phase in ("http-request", "http-after-response"):
        for scope in SCOPES:
            rules.append(f"? {phase} set-header X-{scope} %[var({scope}.{prefix}.x)]/%[var({scope}.{prefix}.y)]")
        rules.append(f"? {phase} set-header X-error %[var(txn.{prefix}.err)]")

    return [
        *GLOBAL,
        *DEFAULTS,
        *FRONTEND,
        *dice.optional("buffer", 0, 1),
        *(rules + BACKEND if dice.chance(0.7) else BACKEND + rules),
        "backend agents",
        dice.text("  mode «tcp¦spop»"),
        "  server a1 127.0.0.1:9004" + (" disabled" if dice.chance(0.1) else ""),
    ]


def exchange_with_agent(dice: Dice) -> Exchange:
    drawn = exchange(dice)
    for _ in range(dice.randint(0, 3)):
        scope = dice.choice([*SCOPES, "txn", "txn"])
        drawn.agent_actions.append((scope, dice.choice("xxyz"), dice.choice(VALUES)))
    if dice.chance(0.06):
        drawn.agent_failure = dice.choice(["close", "disconnect", "silent"])
    return drawn
