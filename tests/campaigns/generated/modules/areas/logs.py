"""Syslog formats, JSON and CBOR, profiles, rings, log backends and `log-forward`."""
import re

from ..case import CONFIG, Connection, Datagram, Site, Step
from ..dice import Dice
from .common import BACKEND, DEFAULTS, FRONTEND, GLOBAL, exchange

RELAY_PORT = 5150
TARGETS = [
    ["127.0.0.1:5140"],
    ["127.0.0.1:5140", "udp@127.0.0.1:5141"],
    ["ring@r"],
    ["tcp@127.0.0.1:5142"],
    ["backend@pool"],
    ["127.0.0.1:5140", "ring@r"],
]


def draw(dice: Dice) -> Site:
    targets = dice.choice(TARGETS)
    relays = dice.chance(0.5)
    config = [*GLOBAL, *dice.optional("log-global", 0, 2), *DEFAULTS]
    if "ring@r" in targets:
        config += ["ring r", *dice.optional("ring", 0, 3)]
        config.append(dice.text("  server sink 127.0.0.1:5142 «¦log-proto octet-count¦log-proto legacy»"))
    if "backend@pool" in targets:
        config += ["backend pool", "  mode log", *dice.optional("relay-balance" if relays else "log-balance", 1, 1)]
        config += ["  server a udp@127.0.0.1:5140", "  server b udp@127.0.0.1:5141"]

    log_lines = [dice.text(f"? log {target} «@log-options»") for target in targets]
    if relays:
        return Site("logs", {CONFIG: config + relay(dice, log_lines)}, [relayed(dice) for _ in range(3)])
    return Site("logs", {CONFIG: config + proxies(dice, log_lines)}, [logged(dice) for _ in range(3)])


def relay(dice: Dice, log_lines: list[str]) -> list[str]:
    return [
        "log-forward relay",
        f"  dgram-bind 127.0.0.1:{RELAY_PORT}",
        f"  bind 127.0.0.1:{RELAY_PORT}",
        *dice.optional("log-forward", 0, 1),
        *log_lines,
    ]


def relayed(dice: Dice) -> Step:
    text = dice.utf8("«@syslog»").replace("LONG", "y" * dice.choice([900, 3000])).replace("\\n", "\n")
    if dice.chance(0.6):
        return Datagram(RELAY_PORT, text)
    framed = dice.choice([text.rstrip("\n") + "\n", f"{len(text)} {text}"])
    return Connection(RELAY_PORT, [framed], reads=False)


def proxies(dice: Dice, log_lines: list[str]) -> list[str]:
    profile = []
    first, *others = log_lines
    if dice.chance(0.3):
        profile = ["log-profile p", *dice.optional("log-profile", 1, 3)]
        first = re.sub(r" (local\d|daemon|user|auth2|kern)\b", r" profile p \1", first)
    settings = dice.optional("log-format", 1, 1) + dice.optional("log-front", 0, 3)
    return [*profile, *FRONTEND, first, *others, *settings, *BACKEND]


def logged(dice: Dice) -> Step:
    drawn = exchange(dice, size="0")
    drawn.request.headers.append(("s", dice.utf8("«@value-s»")))
    return drawn
