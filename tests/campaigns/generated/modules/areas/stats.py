"""CSV, typed and JSON output, the statistics page and its form, and Prometheus metrics."""
from ..case import CONFIG, Command, Exchange, Request, Site, Step
from ..dice import Dice
from .common import DEFAULTS, FRONTEND, GLOBAL, exchange

PAGE_PORT = 8081


def draw(dice: Dice) -> Site:
    config = [
        *GLOBAL,
        "  max-spread-checks 1ms",
        *dice.optional("stats-global", 0, 2),
        *DEFAULTS,
        *FRONTEND,
        *dice.optional("stats-front", 0, 3),
        "backend be",
        "  balance roundrobin",
        *dice.optional("stats-back", 0, 3),
        dice.text("  server s1 127.0.0.1:9000 «@stats-server» «@stats-server»"),
        dice.text("  server s2 127.0.0.2:9000 «@stats-server» «@stats-server»"),
        *dice.lines("stats-section", 0, 2),
        "frontend watch",
        f"  bind 127.0.0.1:{PAGE_PORT}",
        "  http-request use-service prometheus-exporter if { path /metrics }",
        "  stats uri /stats",
        *dice.optional("stats-page", 0, 4),
    ]

    steps: list[Step] = [exchange(dice, size="0") for _ in range(3)]
    steps += [Command(dice.text("«@server-command»")) for _ in range(dice.randint(0, 2))]
    if dice.chance(0.3):
        form = dice.text("«@stats-form»")
        steps.append(Exchange(Request(port=PAGE_PORT, method="POST", target="/stats", text=form, framing="length")))
    if dice.chance(0.4):
        steps.append(Command(dice.text("«@stats-command»"), returns_statistics=True))
    else:
        steps.append(Exchange(Request(port=PAGE_PORT, target=dice.text("«@stats-target»")), returns_statistics=True))
    return Site("stats", {CONFIG: config}, steps)
