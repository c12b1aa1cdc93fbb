"""Generates a backend and its history: runtime commands, results of checks, replies of agents, and requests.

These faults of HAProxy 3.2 are avoided, because each would hide the rest of a history:

- A tracking server starts up although its leader has `init-state down`, or is `disabled` and tracks another.
- An added server ignores the maintenance or drain of the server that it tracks.
- `set server addr` wraps a port above 65535.
- An agent's line without an end blocks the check until its timeout, as does a reaction of `observe` in mid-check.
- `enable health` resets the counter to `init-state` without the server's state, and can leave a check paused for ever.
- A `disabled` server with an `init-state` gets a counter that contradicts its state when it is enabled.
- With `init-state fully-up`, the end of a maintenance brings up a server that its agent reports as down.
"""
from random import Random

from framework import Case

from .check_cases import some

CHECK = "check inter 100ms"
AGENT = "agent-check agent-port 7070 agent-inter 100ms"
HASHES = ["source", "uri", "uri whole", "uri len 3", "uri depth 1", "uri path-only", "url_param id", "hdr(host)",
          "hdr(host) use_domain_only", "hash path,upper", "hash src", "hash url_param(id),add(1)"]
OTHER_ALGORITHMS = ["roundrobin", "static-rr", "leastconn", "first"]
CHECK_OPTIONS = ["rise 1", "rise 3", "fall 1", "fall 2", "port 8081", "addr 127.2.$.{n}", "init-state down",
                 "init-state fully-down", "init-state fully-up"]
AGENT_WORDS = ["up", "up", "down", "fail", "stopped", "ready", "drain", "maint", "UP", "50%", "0%", "100%", "300%",
               "7", "5.5%", "maxconn:3", "maxconn:0", "maxconn:x", "maxconn:", "maxconn:3x", "#why", "down#why", "what",
               "weight:4", "weight:50%", "weight:300"]
BALANCE_COMMANDS = {
    "set server {server} state": ["ready", "ready", "drain", "maint"],
    "set server {server} weight": ["0", "1", "3", "50%", "100%", "256"],
    "set server {server} health": ["up", "down", "stopping"],
    "enable server {server}": [""],
    "disable server {server}": [""],
}
COMMANDS = BALANCE_COMMANDS | {
    "set weight {server}": ["2", "200%", "257", "-1", "+2", "-5%", "2x", "5%x"],
    "get weight {server}": [""],
    "set maxconn server {server}": ["0", "1", "20", "2x"],
    "set server {server} addr": ["127.2.$.{n}", "127.1.$.{n} port 8081", "127.2.$.{n} port 8080", "127.1.$.{n} port x",
                                 "127.2.$.{n} port"],
    "set server {server} agent": ["up", "down"],
    "set server {server} check-port": ["8080", "8081", "70000"],
    "set server {server} check-addr": ["127.3.$.{n}", "127.3.$.{n} port 8081"],
    "set server {server} agent-port": ["7071"],
    "set server {server} agent-addr": ["127.3.$.{n}", "127.3.$.{n} port 7071"],
    "set server {server} fqdn": ["a.test"],
    "enable health {server}": [""],
    "disable health {server}": [""],
    "enable agent {server}": [""],
    "disable agent {server}": [""],
    "del server {server}": [""],
}


def generate_states(random: Random) -> Case:
    """Returns a history that concentrates on the states of a few servers."""
    settings = [f"balance {random.choice(['first', 'first', 'first', 'uri'])}", "option httpchk GET /check"]
    settings += some(random, ["option log-health-checks", "http-check disable-on-404", "http-check send-state"], 0.4)
    settings += some(random, ["option allbackups", "id 1000$"], 0.1)

    servers = []
    for number in range(1, random.randint(1, 3) + 1):
        servers.append(server_line(number, all_options(random, number, servers)))

    steps = []
    while len(steps) < 10:
        steps += [step for step in state_steps(random, servers) if not meets_fault(step, steps, servers)]
    return {"family": "history", "settings": settings, "servers": servers, "steps": steps[:10]}


def meets_fault(step: dict, earlier: list[dict], servers: list[dict]) -> bool:
    """Returns whether a step could trigger one of the faults that this module avoids."""
    if " track " in step.get("text", ""):
        return any(word in str([earlier, servers]) for word in ("disable", "maint", "drain"))

    for number, server in enumerate(servers, 1):
        options = " ".join(server["options"])
        if "init-state" in options and step.get("text", "").startswith(f"enable health be$/s{number}"):
            return True
        if step["do"] == "check" and step["server"] == f"s{number}":
            was_observed = "observe" in options and any(one["do"] == "request" for one in earlier)
            return was_observed or any(f"disable health be$/s{number}" in one.get("text", "") for one in earlier)
    return False


def generate_balance(random: Random) -> Case:
    """Returns a history that concentrates on the choice among servers."""
    algorithm = random.choice(random.choice([HASHES, HASHES, OTHER_ALGORITHMS]))
    settings = [f"balance {algorithm}", "source 127.4.$.1", *some(random, ["option allbackups"], 0.3)]
    if algorithm in HASHES:
        method = random.choice(["map-based", "consistent"])
        function = random.choice(["", "sdbm", "djb2", "wt6", "crc32", "sdbm avalanche", "crc32 avalanche"])
        settings.append(f"hash-type {method} {function}")
        if method == "consistent":
            settings.append(f"default-server hash-key {random.choice(['id', 'addr', 'addr', 'addr-port'])}")
            settings += some(random, ["hash-balance-factor 150", "hash-preserve-affinity maxconn"], 0.3)

    count = random.randint(2, 4)
    servers = [server_line(number, plain_options(random, number), "0") for number in range(1, count + 1)]
    steps = [request(random) for _ in range(10)]
    for position in random.sample(range(10), random.randrange(3)):
        steps[position] = command(random, BALANCE_COMMANDS, random.randint(1, count))
    return {"family": "history", "settings": settings, "servers": servers, "steps": steps}


def server_line(number: int, options: list[str], subnet: str = "$") -> dict:
    return {"line": f"server s{number} 127.1.{subnet}.{number}:8080", "options": options}


def all_options(random: Random, number: int, earlier: list[dict]) -> list[str]:
    options = plain_options(random, number) + probe_options(random, number, earlier)
    if "disabled" in options and "init-state" in " ".join(options):
        options.remove("disabled")
    if "init-state fully-up" in options and AGENT in " ".join(options):
        options.remove("init-state fully-up")
    return options


def plain_options(random: Random, number: int) -> list[str]:
    options = some(random, [f"weight {random.choice([0, 2, 2, 3, 5, 10])}"], 0.5)
    return options + some(random, ["backup", "disabled", "maxconn 2", f"id {20 - number}"], 0.12)


def can_track(earlier: list[dict]) -> bool:
    """Returns whether the next server may track the last of the earlier ones."""
    options = [" ".join(server["options"]) for server in earlier]
    if not options or "init-state" in options[-1]:
        return False
    return "check" in options[-1] or ("track" in options[-1] and "disabled" not in " ".join(options[-2:]))


def probe_options(random: Random, number: int, earlier: list[dict]) -> list[str]:
    if can_track(earlier) and random.random() < 0.4:
        return [f"track be$/s{len(earlier)}"]

    options = some(random, [CHECK], 0.7)
    if options:
        options += [option.format(n=number) for option in some(random, CHECK_OPTIONS, 0.12)]
        reaction = random.choice(["fail-check", "sudden-death", "mark-down", "fastinter"])
        options += some(random, [f"observe layer7 error-limit {random.randint(1, 2)} on-error {reaction}"], 0.2)
    return options + some(random, [random.choice([AGENT, f"{AGENT} agent-send hello"])], 0.4)


def state_steps(random: Random, servers: list[dict]) -> list[dict]:
    number = random.randint(1, len(servers))
    options = " ".join(servers[number - 1]["options"])
    draw = random.random()
    if draw < 0.25 and CHECK in options:
        status = random.choice([200, 200, 404, 500, 500])
        return [{"do": "check", "server": f"s{number}", "status": status}] * random.randint(1, 3)
    if draw < 0.5 and AGENT in options:
        words = random.choice([" ", ",", "\t"]).join(random.choices(AGENT_WORDS, k=random.choice([0, 1, 1, 1, 2, 3])))
        return [{"do": "agent", "server": f"s{number}", "reply": words + random.choice(["\n", "\n", "\r\n"])}]
    if draw > 0.95:
        return added_server(random, servers)
    if draw > 0.85:
        return [request(random) | {"status": random.choice([200, 404, 500, 501, 503])}]
    return [command(random, random.choice([COMMANDS, COMMANDS, BALANCE_COMMANDS]), number)]


def added_server(random: Random, servers: list[dict]) -> list[dict]:
    options = " ".join(all_options(random, 9, servers))
    texts = [f"add server be$/s9 127.1.$.9:8080 {options}"]
    texts += some(random, ["enable health be$/s9", "enable server be$/s9"], 0.6)
    return [*({"do": "command", "text": text} for text in texts), command(random, COMMANDS, 9)]


def command(random: Random, commands: dict[str, list[str]], number: int) -> dict:
    start = random.choice(list(commands))
    argument = random.choice(commands[start] if random.random() < 0.93 else ["", "wrong"])
    server = f"be$/s{number}"
    if random.random() < 0.06:
        server = random.choice(["be$/none", "none/s1", "be$", "be$/"])
    return {"do": "command", "text": f"{start} {argument}".format(server=server, n=number).strip()}


def request(random: Random) -> dict:
    """Returns a request. The server never answers one whose status is 0."""
    key = random.randrange(1000)
    target = random.choice([f"/{key}/a?id={key}", f"/a/b/{key}?x=1&id={key}&y", f"//{key}?uid=1;id={key}"])
    return {
        "do": "request",
        "target": target,
        "host": random.choice([f"www.site{key}.test", f"Site{key}.test:80", f"host{key}", f"a.b.c{key}.test"]),
        "source": random.choice([f"192.0.2.{key % 256}", f"2001:db8::{key}"]),
        # The last target has no parameter `id`, so the programs may choose different servers. It must leave no load.
        "status": 200 if "uid" in target else random.choice([200, 0, 0]),
    }
