"""A script with actions, a service, a fetch and a converter, a command with tasks and events, TCP code or a filter.

Scripts print what their calls return with `t`, which prelude.lua defines.
"""
from dataclasses import dataclass, field

from ..case import CONFIG, OPTIONAL, SCRIPT, Command, Connection, Site, Step
from ..dice import Dice
from .common import BACKEND, DEFAULTS, FRONTEND, GLOBAL, LITERAL_RULES, exchange

# By default, an error in an action fails lb's request, which would hide the rest of the comparison.
CONTINUES_AFTER_ERRORS = LITERAL_RULES


@dataclass
class Script:
    lines: list[str]
    steps: list[Step]
    # The frontend's lines that use the script.
    rules: list[str] = field(default_factory=list)
    sections: list[str] = field(default_factory=list)


def draw(dice: Dice) -> Site:
    form = dice.choice([actions, actions, actions, service, service, samples, tasks, tcp, body_filter])
    script = form(dice)
    config = [
        *GLOBAL,
        dice.text("  tune.lua.bool-sample-conversion «normal¦normal¦pre-3.1-bug»"),
        dice.text(f"  lua-load«¦¦-per-thread» {SCRIPT}"),
        *DEFAULTS,
        *FRONTEND,
        "? http-request track-sc0 src table be",
        "? http-request set-header X-Map %[path,map(words.map,none)]",
        *dice.optional("buffer", 0, 1),
        *script.rules,
        *BACKEND,
        "  server s2 127.0.0.2:9000 weight 5 backup maxconn 7",
        "  stick-table type ip size 100 expire 10m store gpc0,http_req_cnt,http_req_rate(10m),gpt(2)",
        *script.sections,
    ]
    site = Site("lua", {CONFIG: config, SCRIPT: script.lines}, script.steps)
    if any("timeout" in line or ", 500)" in line for line in script.lines):
        site.max_delay = 0.2
    return site


def code(dice: Dice, name: str, low: int, high: int) -> list[str]:
    """Returns `low` to `high` optional lines from a list."""
    lines = []
    for _ in range(dice.randint(low, high)):
        [line] = dice.lines(name, 1, 1)
        if line.startswith("= "):
            body = line[2:] if "return " in line else f"return {line[2:]}"
            line = f't("x{next(dice.numbers)}", function() {body} end)'
        lines.append(OPTIONAL + line)
    return lines


def exchanges(dice: Dice) -> list[Step]:
    return [exchange(dice) for _ in range(4)]


def actions(dice: Dice) -> Script:
    lines = [
        'core.register_action("ask", {"http-req"}, function(txn, arg)',
        *code(dice, "lua-request", 2, 6),
        *code(dice, "lua-core", 0, 2),
        *code(dice, "lua-io", 0, 1),
        *code(dice, "lua-end", 0, 1),
        "end, 1)",
        'core.register_action("tell", {"http-res"}, function(txn)',
        *code(dice, "lua-response", 1, 4),
        *code(dice, "lua-end", 0, 1),
        "end)",
    ]
    rules = [
        *CONTINUES_AFTER_ERRORS,
        "? http-request lua.ask word",
        "? http-request set-header X-Var %[var(txn.a)]",
        "? http-response lua.tell",
        "? http-response set-header X-Var %[var(txn.a)]",
    ]
    return Script(lines, exchanges(dice), rules)


def service(dice: Dice) -> Script:
    lines = [
        'core.register_service("page", "http", function(applet)',
        *code(dice, "lua-applet", 1, 5),
        *code(dice, "lua-core", 0, 2),
        *code(dice, "lua-io", 0, 1),
        *code(dice, "lua-applet-head", 0, 3),
        *code(dice, "lua-applet-end", 1, 1),
        "end)",
    ]
    rules = [
        "? http-request set-var(txn.a) path",
        *dice.optional("lua-around-service", 0, 2),
        "  http-request use-service lua.page",
    ]
    return Script(lines, exchanges(dice), rules)


def samples(dice: Dice) -> Script:
    lines = [
        'core.register_fetches("get", function(txn, a, b)',
        dice.text('? t("x§", function() return a, b end)'),
        *code(dice, "lua-read", 1, 3),
        *code(dice, "lua-core", 0, 2),
        dice.text("return «@lua-value» end)"),
        'core.register_converters("turn", function(v, a)',
        dice.text('? t("x§", function() return v, a end)'),
        dice.text("return «v¦«@lua-value»» end)"),
    ]
    return Script(lines, exchanges(dice), dice.optional("lua-sample-use", 2, 4))


def tasks(dice: Dice) -> Script:
    lines = [
        "core.register_init(function()",
        *code(dice, "lua-core", 0, 2),
        "end)",
        "core.register_task(function()",
        *code(dice, "lua-events", 0, 2),
        "end)",
        'core.register_cli({"run"}, "run", function(applet, ...)',
        *code(dice, "lua-admin", 2, 5),
        *code(dice, "lua-core", 0, 2),
        *code(dice, "lua-io", 0, 1),
        'applet:send(table.concat({...}, "+") .. "\\n") end)',
    ]
    steps: list[Step] = [
        exchange(dice),
        Command(dice.text("run «¦a¦a b»")),
        *(Command(dice.text("«@server-command»")) for _ in range(3)),
        exchange(dice),
        Command("show map words.map"),
        Command("show servers state be", returns_statistics=True),
    ]
    return Script(lines, steps)


def tcp(dice: Dice) -> Script:
    lines = [
        'core.register_action("look", {"tcp-req"}, function(txn)',
        *code(dice, "lua-channel", 1, 4),
        "end)",
        'core.register_service("talk", "tcp", function(applet)',
        *code(dice, "lua-tcp-applet", 1, 4),
        "end)",
    ]
    section = [
        "listen raw",
        "  mode tcp",
        "  bind 127.0.0.1:8082",
        "  server echo 127.0.0.1:9005",
        *CONTINUES_AFTER_ERRORS,
        "  tcp-request inspect-delay 10s",
        "  tcp-request content reject unless { req.len gt 0 }",
        "? tcp-request content lua.look",
    ]
    if dice.chance(0.5):
        section.append("? tcp-request content use-service lua.talk")

    greetings = dice.choices(["HELO a\r\n", "PING\nGET key\n", "hello world\n"], k=2)
    steps: list[Step] = [Connection(8082, [greeting, "more\n", "QUIT\n"]) for greeting in greetings]
    return Script(lines, steps, sections=section)


def body_filter(dice: Dice) -> Script:
    lines = [
        'F = {id = "f", flags = filter.FLT_CFG_FL_HTX}',
        "F.__index = F",
        "function F:new() return setmetatable({}, F) end",
        "function F:http_headers(txn, msg)",
        *code(dice, "lua-message", 1, 4),
        "? filter.register_data_filter(self, msg.channel)",
        "end",
        "function F:http_payload(txn, msg)",
        *code(dice, "lua-payload", 0, 1),
        "end",
        "function F:http_end(txn, msg)",
        dice.text('? t("x§", function() return msg:is_resp() end)'),
        "end",
        'core.register_filter("f", F, function(f) return f end)',
    ]
    return Script(lines, exchanges(dice), ["  filter lua.f"])
