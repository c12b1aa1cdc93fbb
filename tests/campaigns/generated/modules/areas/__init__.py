"""Turns a seed into a case. Each module draws the cases of one area."""
from collections.abc import Callable

from ..case import Site
from ..dice import Dice
from . import cache, commands, fastcgi, http2, inspect, layout, logs, lua, peers, reload, samples, spoe, stats

AREAS: dict[str, Callable[[Dice], Site]] = {
    "cache": cache.draw,
    "lua": lua.draw,
    "samples": samples.draw,
    "fastcgi": fastcgi.draw,
    "spoe": spoe.draw,
    "http2": http2.draw,
    "peers": peers.draw,
    "logs": logs.draw,
    "stats": stats.draw,
    "layout": layout.draw,
    "commands": commands.draw,
    "inspect": inspect.draw,
    "reload": reload.draw,
}
# Consecutive seeds cover these areas. The two largest have a double share.
ROTATION = [*AREAS, "cache", "lua"]
KEEP_ALIVE_AREAS = ("cache", "lua", "fastcgi", "spoe", "http2")


def generate(seed: int, area: str | None) -> Site:
    area = area or ROTATION[seed % len(ROTATION)]
    dice = Dice(seed)
    site = AREAS[area](dice)
    site.keep_alive = area in KEEP_ALIVE_AREAS and dice.chance(0.5)
    return site
