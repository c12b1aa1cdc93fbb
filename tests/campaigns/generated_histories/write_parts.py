"""The parts in which commands, rules and Lua write to tables, lists and variables."""
import random
from dataclasses import dataclass

from part import OK, PHASES, Part

SET_VARIABLE = "experimental-mode on; set var"


@dataclass(frozen=True)
class Pair:
    """The texts that set and remove a mark on the address KEY."""

    mark: str = ""
    unmark: str = ""


@dataclass(frozen=True)
class Store:
    """A place for marks, with the condition that tests one and the ways to change them."""

    condition: str
    commands: Pair
    clear: str  # the command that removes all marks
    actions: Pair = Pair()
    scripts: Pair = Pair()  # queries for writes.lua


def stores(table: str, file: str) -> dict[str, Store]:
    entry, variable = f"table {table} key KEY", f"proc.{table}"
    return {
        "gpc0": Store("sc_get_gpc0(0) gt 0", Pair(f"set {entry} data.gpc0 1", f"clear {entry}"),
                      f"clear table {table} data.gpc0 gt 0", Pair("sc-inc-gpc0(0)")),
        "gpt0": Store("sc_get_gpt0(0) gt 0", Pair(f"set {entry} data.gpt0 1", f"set {entry} data.gpt0 0"),
                      f"clear table {table}", Pair("sc-set-gpt0(0) 1", "sc-set-gpt0(0) 0")),
        "in_table": Store(f"src,in_table({table})", Pair(f"set {entry}", f"clear {entry}"), f"clear table {table}"),
        "acl": Store(f"src -f {file}", Pair(f"add acl {file} KEY", f"del acl {file} KEY"), f"clear acl {file}",
                     Pair(f"add-acl({file}) %[src]", f"del-acl({file}) %[src]"), Pair(f"add_acl&{file}&KEY", f"del_acl&{file}&KEY")),
        "map": Store(f"src,map_str({file}) -m found", Pair(f"add map {file} KEY yes", f"del map {file} KEY"), f"clear map {file}",
                     Pair(f"set-map({file}) %[src] yes", f"del-map({file}) %[src]"), Pair(f"set_map&{file}&KEY&yes", f"del_map&{file}&KEY")),
        "variable": Store(f"src,strcmp({variable}) eq 0", Pair(f"{SET_VARIABLE} {variable} str(KEY)", f"{SET_VARIABLE} {variable} str(-)"),
                          f"{SET_VARIABLE} {variable} str(-)", Pair(f"set-var-fmt({variable}) %[src]", f"unset-var({variable})"),
                          Pair(f"set_var&{variable}&KEY", f"set_var&{variable}&-")),
    }


def replacement(kind: str, file: str, entry: str) -> list[str]:
    """Returns the commands that replace a list's entries at once. `commands` fills in VERSION."""
    return [f"prepare {kind} {file}", f"add {kind} @VERSION {file} {entry}", f"commit {kind} @VERSION {file}"]


def ban(part: Part, rng: random.Random) -> None:
    """Marks and unmarks addresses. A mark bans, or grants access."""
    kind = part.pick("gpc0", "gpc0", "gpt0", "gpt0", "in_table", "acl", "acl", "acl", "map", "map", "variable", "variable")
    file = f"{part.name}.list"
    store = stores(part.name, file)[kind]
    is_list = kind in ("acl", "map")

    ways = ["by-command"] + ["by-rule"] * bool(store.actions.mark) + ["by-lua"] * bool(store.scripts.mark)
    way = part.pick(*ways, "by-any")
    if way != "by-any":
        ways = [way]
    sense = part.pick("bans", "bans", "grants")

    is_marked = [is_list and rng.random() < 0.5, False, False]
    if is_list:
        suffix = " yes" * (kind == "map")
        part.files[file] = f"{part.address(0)}{suffix}\n" * is_marked[0]
    elif kind != "variable":
        part.table("store " + ("gpc0" if kind == "in_table" else kind))
    if kind in ("gpc0", "gpt0"):
        part.lines.append("http-request track-sc0 src")
    if "by-lua" in ways:
        part.use_lua()
    for action, path in (store.actions.mark, "/mark"), (store.actions.unmark, "/unmark"):
        if "by-rule" in ways and action:
            part.lines.append(f"http-request {action} if {{ path {path} }}")
    part.lines.append(OK + " if { path /mark /unmark }")
    part.lines += [f"http-request deny {'if' if sense == 'bans' else 'unless'} {{ {store.condition} }}", OK]

    changes = {
        "by-command": store.commands,
        "by-rule": Pair("/mark", "/unmark" if store.actions.unmark else store.commands.unmark),
        "by-lua": Pair(f"/lua?{store.scripts.mark}", f"/lua?{store.scripts.unmark}"),
    }
    keeps_connections = part.scenario.keeps_connections
    habits = ["slow", rng.choice(["slow", "h3-keep-alive"]), "keep-alive"] if keeps_connections else ["slow", "h3", "h2"]
    for phase in PHASES:
        changed, chance = rng.randrange(3), rng.random()
        if chance < 0.08:
            is_marked = [False] * 3
            part.command(phase, changed, store.clear)
        elif chance < 0.16 and is_list:
            is_marked = [user == changed for user in range(3)]
            part.command(phase, changed, *replacement(kind, file, part.address(changed) + suffix))
        else:
            is_marked[changed] = not is_marked[changed]
            pair = changes[rng.choice(ways)]
            part.change(phase, changed, (pair.mark if is_marked[changed] else pair.unmark).replace("KEY", part.address(changed)))
        for user, habit in enumerate(habits):
            part.step(phase, user, "requests", habit, 1, "/")


def values(part: Part, rng: random.Random) -> None:
    """Shows a map and a variable, in which commands, rules and Lua overwrite each other's values."""
    is_virtual = part.pick("file", "file", "virtual") == "virtual"
    file, variable = "virt@" * is_virtual + f"{part.name}.map", f"proc.{part.name}"
    if not is_virtual:
        part.files[file] = "a first\nb first\n"
    if part.pick("initialised", "unset") == "initialised":
        part.global_lines.append(f"set-var {variable} int(7)")

    part.use_lua()
    actions = {
        "set": f"set-map({file}) %[urlp(key)] %[urlp(value)]",
        "delete": f"del-map({file}) %[urlp(key)]",
        "assign": f"set-var({variable}) urlp_val(value)",
        "increment": f"set-var({variable}) var({variable},0),add(1)",
        "unset": f"unset-var({variable})",
    }
    part.lines += [f"http-request {action} if {{ path /{path} }}" for path, action in actions.items()]
    shown = " ".join(f"{key}=%[str({key}),map({file},-)]" for key in "abc")
    part.lines.append(f'http-request return status 200 content-type text/plain lf-string "{shown} variable=%[var({variable},-)]"')

    for phase in PHASES:
        for _ in range(rng.choice([0, 1, 2, 3])):
            key, value = rng.choice("aabc"), rng.randrange(100)
            menu = [[f"/{path}?key={key}&value={value}"] for path in (*actions, "set", "increment")]
            menu += [[f"/lua?set_map&{file}&{key}&{value}"], [f"/lua?del_map&{file}&{key}"], [f"/lua?set_var&{variable}&{value}"]]
            menu += [[f"add map {file} {key} {value}"], [f"set map {file} {key} {value}"], [f"del map {file} {key}"]]
            menu += [[f"clear map {file}"], replacement("map", file, f"{key} {value}"), [f"{SET_VARIABLE} {variable} int({value})"]]
            part.change(phase, 0, *rng.choice(menu))
        part.step(phase, 0, "visit", "/")
