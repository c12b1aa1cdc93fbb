"""Turns a seed into a case. Each module draws the cases of one area."""
import re
from collections.abc import Callable

from ..case import CONFIG, Exchange, Site
from ..dice import Dice
from . import cache, commands, fastcgi, http2, inspect, layout, logs, lua, peers, reload, samples, spoe, stats
from .common import LITERAL_RULES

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
    if refuses_dot_segment(site):
        lines = site.files[CONFIG]
        start = lines.index("defaults") + 1
        lines[start:start] = LITERAL_RULES
    return site


def refuses_dot_segment(site: Site) -> bool:
    """Returns whether lb would refuse a request for its `..`, which would hide what the area compares."""
    has_dot_segment = any(isinstance(step, Exchange) and "/../" in step.request.target for step in site.steps)
    return has_dot_segment and any(re.search(r"http-request deny .*\{ path", line) for line in site.lines())
