"""Twelve requests for two pages: Cache-Control, Vary, validators, ranges, methods, expiry and compression."""
from dataclasses import replace

from ..case import CONFIG, Exchange, Pause, Response, Site
from ..dice import Dice
from .common import BACKEND, DEFAULTS, FRONTEND, GLOBAL, request

METHOD = "«GET¦GET¦GET¦GET¦GET¦GET¦GET¦GET¦GET¦HEAD¦«POST¦PUT¦DELETE¦OPTIONS¦PATCH»»"
# The pages of the list `cache-brief` last four seconds.
EXPIRY = Pause(5.2)
# The size of a page is a multiple of this, so that the number of a copy is never cut.
TEXT_SIZE = 20


def draw(dice: Dice) -> Site:
    expires = dice.chance(0.1)
    pages = {target: page(dice, expires) for target in dice.sample(["/a", "/a?x=1", "/b.css", "/A"], 2)}
    usual_version = dice.text("«1.1¦1.1¦2¦«1.1¦2»»")

    site = Site("cache", {CONFIG: configuration(dice)}, [])
    for number in range(12):
        target = dice.choice(list(pages))
        drawn = request(dice, target, METHOD, usual_version if dice.chance(0.9) else "«1.1¦2»")
        drawn.headers = dice.headers("cache-request", 0, 2) + dice.headers("accept-encoding", 0, 1)
        if drawn.text:
            drawn.headers.append(("Content-Type", "application/json"))
        text = f"copy {number:02} of {target}".ljust(TEXT_SIZE, ".")
        headers = [*pages[target].headers, ("X-Copy", f"{number:02}")]
        site.steps.append(Exchange(drawn, replace(pages[target], text=text, headers=headers)))

    if expires:
        site.steps.insert(6, EXPIRY)
        site.max_delay = 0.3
    return site


def configuration(dice: Dice) -> list[str]:
    rules = dice.optional("cache-rules", 1, 1) + dice.optional("cache-more", 0, 2)
    head = [
        *GLOBAL,
        *DEFAULTS,
        "cache c",
        "  total-max-size 16",
        *dice.optional("cache-section", 1, 3),
        *FRONTEND,
        "? http-after-response set-header X-Hit %[res.cache_hit]",
    ]
    return head + (rules + BACKEND if dice.chance(0.4) else BACKEND + rules)


def page(dice: Dice, expires: bool) -> Response:
    freshness = dice.headers("cache-brief" if expires else "cache-fresh", 1, 1)
    response = Response(
        status=200 if dice.chance(0.9) else dice.choice([203, 204, 301, 404, 410, 500]),
        headers=freshness + dice.headers("cache-response", 1, 4),
        size=dice.choice([0, 1500, 1500, 1500, 20000, 90000]),
        framing=dice.text("«length¦length¦length¦chunked¦chunked¦close»"),
        is_conditional=dice.chance(0.75),
    )
    if response.is_conditional and dice.chance(0.33):
        response.compresses = True
        response.headers.append(("Vary", "Accept-Encoding"))
    return response
