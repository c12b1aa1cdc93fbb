"""A stick table that is shared with HAProxy: traffic, commands and restarts on both sides."""
from dataclasses import dataclass

from ..case import PEER, PROXY, Command, Restart, Site, Step
from ..dice import Dice
from .common import DEFAULTS, exchange, global_section

PORTS = {PROXY: 8080, PEER: 8081}
# For each type of table, a key that the traffic also creates.
KEYS = {"ip": "127.0.0.2", "ipv6": "::ffff:127.0.0.2", "integer": "7", "binary": "616C706861", "string": "alpha"}


@dataclass
class Table:
    name: str
    key_type: str
    expiry: str
    data_types: list[str]

    def settings(self, dice: Dice) -> str:
        """Sometimes omits data types, so that the peers' tables differ."""
        stored = self.data_types if dice.chance(0.8) else self.data_types[:2]
        return f"type {self.key_type} size 1k {self.expiry} store {','.join(stored)}"


def draw(dice: Dice) -> Site:
    key_type, fetch = dice.text("«@peers-key»").split("=")
    table = Table(
        name=dice.choice(["be", "mesh/t"]),
        key_type=key_type,
        expiry=dice.choice(["expire 10m", "expire 1h", ""]),
        data_types=dice.lines("peers-data", 1, 1) + dice.lines("peers-more", 0, 4),
    )
    rules = [f"? http-request track-sc0 {fetch} table {table.name}", *dice.optional("peers-rule", 0, 3)]
    if dice.chance(0.4):
        rules.append(f"? stick on {fetch} table {table.name}")

    files = {f"{process}.cfg": configuration(dice, process, table) + rules for process in PORTS}
    steps = [step(dice, table) for _ in range(6)]
    steps += [Command(f"show table {table.name}", process) for process in PORTS]
    return Site("peers", files, steps)


def configuration(dice: Dice, process: str, table: Table) -> list[str]:
    lines = [
        *global_section(process),
        f"  localpeer {process}",
        *DEFAULTS,
        "peers mesh",
        f"  peer {PROXY} 127.0.0.1:7001",
        f"  peer {PEER} 127.0.0.1:7002",
        "  table mark type string size 100 store gpt0",
    ]
    if table.name == "be":
        lines += ["listen be", f"  stick-table {table.settings(dice)} peers mesh"]
    else:
        lines += [f"  table t {table.settings(dice)}", "listen be"]

    lines += [f"  bind 127.0.0.1:{PORTS[process]}", "  balance roundrobin"]
    numbers = (1, 2) if dice.chance(0.7) else (2, 1)
    return lines + [f"  server s{number} 127.0.0.{number}:9000" for number in numbers]


def step(dice: Dice, table: Table) -> Step:
    process = dice.choice(list(PORTS))
    [kind] = dice.choices(["request", "set", "clear", "restart"], [75, 10, 10, 5])
    entry = f"table {table.name} key {KEYS[table.key_type.split()[0]]}"
    if kind == "restart":
        return Restart(process)
    if kind == "clear":
        return Command(f"clear {entry}", process)
    if kind == "set":
        value = dice.text("data.«gpc0¦gpt0¦http_req_cnt¦http_req_rate¦gpc[1]¦server_id» «0¦2¦4000000000»")
        return Command(f"set {entry} {value}", process)

    drawn = exchange(dice, version="1.1", size="0")
    drawn.request.port = PORTS[process]
    drawn.request.source = dice.text("127.0.0.«2¦2¦3»")
    drawn.request.headers = dice.headers("peers-header", 1, 1)
    return drawn
