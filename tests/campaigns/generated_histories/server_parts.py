"""The parts that forward to servers."""
import random

from part import OPERATOR, PHASES, SERVER, Part
from scenario import EVENT, LAST_PHASE, MACHINES, OPENING, ROUNDS, SERVERS

# The methods of a server in Lua, by the arguments of `set server` that have the same effect.
LUA_METHODS = {
    "state maint": "set_maint&SERVER",
    "state drain": "set_drain&SERVER",
    "state ready": "set_ready&SERVER",
    "weight 0": "set_weight&SERVER&0",
    "weight 5": "set_weight&SERVER&5",
}


def sticky(part: Part, rng: random.Random) -> None:
    """Keeps users on their servers while these change. A header selects the server of a user who sticks to none."""
    way = part.pick("stick-on", "stick-on", "store-response", "cookie", "dynamic-cookie", "consistent-hash")
    part.lines += ["balance source" if way == "consistent-hash" else "balance hash req.hdr(x-pick)", "hash-type consistent"]
    part.lines.append(f"option httpchk GET /health/{part.name}")
    lua_share = {"by-command": 0, "by-lua": 1, "by-any": 0.5}[part.pick("by-command", "by-lua", "by-any")]
    if lua_share:
        part.use_lua()
    if way in ("stick-on", "store-response"):
        part.table("", "ip" if way == "stick-on" else "string")
    part.lines += {
        "stick-on": ["stick on src"],
        "store-response": ["stick match req.cook(sid)", "stick store-response res.cook(sid)"],
        "cookie": ["cookie srv insert indirect"],
        "dynamic-cookie": ["cookie srv insert indirect dynamic", "dynamic-cookie-key words"],
    }.get(way, [])

    def settings(number: int) -> str:
        return f"s{number} {SERVERS}:800{number} id {number}" + f" cookie s{number}" * (way == "cookie")

    part.lines += [f"server {settings(number)} check inter 200ms fall 2 rise 2" for number in (1, 2, 3)]

    changes = ["health", "health", "state maint", "state drain", "state ready", "state ready", "weight 0", "weight 5", "add", "", ""]
    is_healthy = {"s1": True, "s2": True}
    for phase in PHASES:
        change, server = rng.choice(changes), rng.choice(["s1", "s2"])
        if change == "health":
            is_healthy[server] = not is_healthy[server]
            part.step(phase, OPERATOR, "health", server, is_healthy[server])
        elif change == "add":
            changes.remove("add")
            part.command(phase, OPERATOR, f"add server {part.name}/{settings(4)}", f"enable server {part.name}/s4")
        elif change:
            name = f"{part.name}/{server}"
            script = "/lua?" + LUA_METHODS[change].replace("SERVER", name)
            part.change(phase, OPERATOR, script if rng.random() < lua_share else f"set server {name} {change}")
            # A server that leaves maintenance is up until its next check, whose time differs even between two HAProxys.
            if change in ("state ready", "state drain") and not is_healthy[server]:
                part.step(phase, OPERATOR, "settle")
        for user in range(min(6, 2 + phase)):
            part.step(phase, user, "visit", f"/page?{rng.randrange(10**6)}")


def template(part: Part, rng: random.Random) -> None:
    """Keeps users on their machines, and off those that are disabled, while a name in DNS gains and loses machines."""
    part.table("")
    part.lines += ["balance roundrobin", "stick on src unless { path /survey }"]
    options = "resolvers dns resolve-prefer ipv4 init-addr none" + " check inter 200ms" * (part.pick("check", "no-check") == "check")
    part.lines.append(f"server-template web {len(MACHINES)} {part.name}.test:8001 {options}")

    # A disabled machine stays in DNS, because its slot would otherwise pass to an arbitrary machine.
    enabled, disabled = set(rng.sample(list(MACHINES), 3)), set[str]()
    for phase in PHASES:
        machine = rng.choice(list(MACHINES))
        change = rng.choice(["dns", "dns", "state", ""]) if phase else "dns"
        if machine in enabled and len(enabled) == 2:
            change = ""
        if (change and machine in disabled) or (change == "state" and machine in enabled):
            part.step(phase, OPERATOR, "set_slot", machine, "enable" if machine in disabled else "disable")
            enabled ^= {machine}
            disabled ^= {machine}
        elif change:
            enabled ^= {machine}
            part.step(phase, OPERATOR, "publish", *sorted(enabled | disabled))
        for user in range(min(6, 3 + phase)):
            part.step(phase, user, "come_back", *sorted(enabled))
        part.step(phase, 6, "survey")


def streams(part: Part, rng: random.Random) -> None:
    """Opens transfers and sessions just before each event."""
    mode = part.pick("http", "tcp")
    part.lines += ["mode tcp"] * (mode == "tcp") + [SERVER]
    kinds = ["steady", "download", "order", "quiet", "chatty"] + ["h3-download"] * (mode == "http")
    for start in range(0, LAST_PHASE, 3):
        for index, kind in enumerate(rng.sample(kinds, 3)):
            phases = rng.choice([3, 3, 6]) if kind in ("quiet", "chatty") else 3
            part.step(start + OPENING, start + index, "begin", kind)
            part.step(min(LAST_PHASE, start + phases), start + index, "finish", kind)


def slots(part: Part, rng: random.Random) -> None:
    """Fills a server's `maxconn` with slow requests, before and after each event."""
    limit = part.pick_limit(1, 2, 4)
    part.roams = False
    part.lines += ["option http-server-close", f"{SERVER} maxconn {limit}"]
    for user in range(ROUNDS):
        part.step(3 * user + OPENING, user, "occupy", 2 * limit)
        part.step(3 * user + EVENT, user, "occupy", limit)
        part.step(3 * user + EVENT, user, "peak")


def cache(part: Part, rng: random.Random) -> None:
    """Requests pages whose body shows how often the server has produced them."""
    part.roams = False
    part.lines += ["http-request cache-use pages", "http-response cache-store pages", SERVER]
    for phase in PHASES:
        user = rng.randrange(3)
        part.step(phase, user, "visit", f"/cached/{part.name}/{user}")
