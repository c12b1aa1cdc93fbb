"""Runtime commands for maps, ACL lists, tables and variables, between requests."""
from ..case import CONFIG, Command, Site, Step
from ..dice import Dice
from .common import BACKEND, DEFAULTS, FRONTEND, GLOBAL, exchange

LINES = [
    *GLOBAL,
    "  set-var proc.v str(first)",
    *DEFAULTS,
    *FRONTEND,
    "  http-request track-sc0 src table be",
    "  http-request track-sc1 path table names",
    "  http-request deny if { src -f nets.lst } || { path_beg -i -f paths.lst }",
    "  http-request set-header X-Words %[path,map_beg(words.map)]",
    "  http-request set-header X-Nets %[src,map_ip(nets.map)]",
    "  http-request set-header X-Patterns %[path,map_regm(patterns.map)]",
    "  http-request set-header X-Spare %[path,map(virt@spare)]",
    "  http-request set-var(txn.unused) path,map(virt@bulk)",
    "  http-request set-header X-State %[var(proc.v)]/%[sc0_get_gpc0]/%[sc1_http_req_rate]",
    *BACKEND,
    "  stick-table type ip size 100 expire 10m store gpc0,gpt0,http_req_cnt",
    "backend names",
    "  stick-table type string len 8 size 100 store http_req_rate(10m),gpc(2)",
]
SHOWN = ("map words.map", "map nets.map", "map virt@bulk", "acl nets.lst", "table be", "table names")


def draw(dice: Dice) -> Site:
    steps = [step(dice) for _ in range(10)]
    steps.append(exchange(dice, target="/api", method="GET"))
    steps += [Command(f"show {name}") for name in SHOWN]
    return Site("commands", {CONFIG: list(LINES)}, steps)


def step(dice: Dice) -> Step:
    if dice.chance(0.7):
        return Command(dice.text("«@command»").replace("¶", "\n"))
    drawn = exchange(dice, method="GET")
    drawn.request.source = dice.text("127.0.0.«1¦2»")
    return drawn
