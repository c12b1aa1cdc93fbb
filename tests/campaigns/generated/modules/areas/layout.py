"""Named `defaults` with `from`, `default-server`, templates, conditions, variables and quoting."""
from ..case import CONFIG, OPTIONAL, Command, Site, Step, without_prefix
from ..dice import Dice
from .common import DEFAULT_SETTINGS, FRONTEND_SETTINGS, GLOBAL, exchange

BRANCHES = """\
? .if «@condition»
  http-request set-header x§ yes
  .elif «@condition»
  http-request set-header x§ maybe
  .else
  http-request set-header x§ no
  .endif"""


def draw(dice: Dice) -> Site:
    config = [
        *GLOBAL,
        *dice.optional("layout-global", 0, 3),
        *defaults(dice, "base", []),
        *defaults(dice, "web", ["base"]),
        *defaults(dice, "api", ["base", "web"]),
        *dice.optional("layout-rule", 0, 2),
        dice.text("frontend fe from «base¦web»"),
        *FRONTEND_SETTINGS,
        "? http-request set-header X-Client %[fe_client_timeout]",
        *sometimes_conditional(dice, dice.optional("layout-rule", 1, 3)),
        dice.text(BRANCHES),
        dice.text(BRANCHES),
        dice.text("backend be «¦from base¦from web¦from api»"),
        "? http-response set-header X-Timeouts %[be_server_timeout]/%[be_tunnel_timeout]",
        "? http-response set-header X-Server %s",
    ]
    for number in (1, 2, 3):
        config += [*dice.optional("layout-default-server", 0, 1), server(dice, number)]

    steps: list[Step] = [exchange(dice, size="0") for _ in range(4)]
    steps.append(Command("show servers state be", returns_statistics=True))
    return Site("layout", {CONFIG: config}, steps)


def defaults(dice: Dice, name: str, earlier: list[str]) -> list[str]:
    if earlier and dice.chance(0.7):
        head = [f"defaults {name} from {dice.choice(earlier)}"]
    else:
        head = [f"defaults {name}", *DEFAULT_SETTINGS, "  balance roundrobin"]
    return head + sometimes_conditional(dice, dice.optional("layout-default", 1, 5))


def sometimes_conditional(dice: Dice, entries: list[str]) -> list[str]:
    return [conditional(dice, entry) if dice.chance(0.25) else entry for entry in entries]


def conditional(dice: Dice, entry: str) -> str:
    opening = dice.text(".if «@condition»«¦¦\n  .else»")
    return f"{OPTIONAL}{opening}\n  {without_prefix(entry)}\n  .endif"


def server(dice: Dice, number: int) -> str:
    name = f"server s{number}" if dice.chance(0.67) else f"server-template t{number}- «2¦3-4»"
    host = f"127.0.0.{number}"
    address = dice.choice([f"{host}:9000", '"$ADDRESS"', host + ':"${PORT-9000}"', f"{host}:+920"])
    return dice.text(f"? {name} {address} «@layout-server» «@layout-server»")
