"""A case of another area, before and after a reload that adds and removes lines."""
from ..case import AFTER_RELOAD, BEFORE_RELOAD, OPTIONAL, Reload, Site, without_prefix
from ..dice import Dice
from . import fastcgi, http2, layout, logs, lua, samples, spoe


def draw(dice: Dice) -> Site:
    site = dice.choice([lua.draw, samples.draw, fastcgi.draw, spoe.draw, http2.draw, logs.draw, layout.draw])(dice)
    candidates = [
        (entries, index)
        for entries in site.files.values()
        for index, entry in enumerate(entries)
        if entry.startswith(OPTIONAL) and not entry.startswith(OPTIONAL + "server")
    ]
    for entries, index in dice.sample(candidates, min(len(candidates), dice.randint(1, 3))):
        entries[index] = dice.choice([BEFORE_RELOAD, AFTER_RELOAD]) + without_prefix(entries[index])

    site.steps = [*site.steps[:3], Reload(), *site.steps]
    return site
