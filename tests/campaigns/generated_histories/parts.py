"""Draws a seed's two or three parts. A part is a proxy with the steps of its users and its operator."""
import random
from dataclasses import dataclass

from scenario import CALM, EVENT, GROUP_SIZE, LAST_PHASE, OPENING, ROUNDS, SERVERS, Scenario

OK = "http-request return status 200 content-type text/plain string ok"
SERVER = f"server s1 {SERVERS}:8001"
PHASES = [phase for phase in range(LAST_PHASE + 1) if phase % 3 != OPENING]
OPERATOR = -1  # the user of steps that concern all users


@dataclass(frozen=True)
class Step:
    phase: int
    user: int
    verb: str  # a method of `steps.Steps`
    arguments: tuple[object, ...]

    def __str__(self) -> str:
        return " ".join(map(str, (self.verb, *self.arguments))).replace("\n", " ")


class Part:
    """One `listen` section. `config` replaces the words SHARED, FAILOVER, TICKETS and CERTIFICATEn in it."""

    def __init__(self, scenario: Scenario, seed: int, index: int) -> None:
        self.scenario = scenario
        self.seed = seed
        self.rng = random.Random(f"part {seed} {index}")
        self.name = f"p{seed}x{index}"
        self.number = seed % GROUP_SIZE * 10 + index
        self.port = 11000 + self.number
        self.bind_options = ""
        self.has_http3 = False
        self.roams = True  # whether a user's connections take turns among the active nodes
        self.sharing: str | None = None
        self.limit = 0
        self.traits: list[str] = []
        self.lines: list[str] = []
        self.steps: list[Step] = []
        self.files: dict[str, str] = {}
        self.delays = [self.rng.choice([0, 0, 0.02, 0.1, 0.4, 1]) for _ in range(ROUNDS)]  # from an event to its steps

        features = [rate] * 4 + [ban] * 4 + [sticky] * 3 + [tls, expiry] * 2
        if self.keeps_connections:
            features += [streams] * 3 + [connections] * 2 + [slots, cache]
        feature = self.rng.choice(features)
        self.feature = feature.__name__
        feature(self, self.rng)

    def __str__(self) -> str:
        return " ".join([self.feature, *self.traits])

    @property
    def keeps_connections(self) -> bool:
        """Whether connections may stay open through an event. Those to an anycast address end with their route."""
        return self.scenario.layout != "anycast"

    def has_quorum(self, phase: int) -> bool:
        """Whether the cluster can store a command. A pair cannot while one of its nodes is away."""
        return self.scenario.layout != "pair" or phase % 3 != EVENT or not self.scenario.events[phase // 3].removes_node

    def address(self, user: int) -> str:
        return f"10.81.{self.number}.{user + 1}"

    def pick(self, *choices: str) -> str:
        self.traits.append(self.rng.choice(choices))
        return self.traits[-1]

    def pick_limit(self, *choices: int) -> int:
        self.limit = self.rng.choice(choices)
        self.traits.append(f"limit={self.limit}")
        return self.limit

    def table(self, store: str, key: str = "ip", expire: str = "2h", may_use_peers: bool = True) -> None:
        # With `peers`, nodes overwrite each other's counts, as in HAProxy. In 0.6, a clear does not reach the peers.
        may_use_peers &= not self.scenario.has_several_active_nodes and not self.scenario.is_upgrade
        self.sharing = self.pick(*["cluster"] * 4, "peers" if may_use_peers else "cluster")
        self.lines.append(f"stick-table type {key} size 1k expire {expire} {store} SHARED")

    def step(self, phase: int, user: int, verb: str, *arguments: object) -> None:
        self.steps.append(Step(phase, user, verb, arguments))
        self.has_http3 |= any(str(argument).startswith("h3") for argument in arguments)

    def command(self, phase: int, user: int, *lines: str) -> None:
        self.step(phase, user, "command", self.rng.choice(["holder", "holder", "standby"]), *lines)


def draw(scenario: Scenario, seed: int) -> list[Part]:
    return [Part(scenario, seed, index) for index in range(random.Random(seed).choice([2, 3]))]


def rate(part: Part, rng: random.Random) -> None:
    """Limits each address. Exceeding the limit denies the request, or bans the address."""
    counter = part.pick("http_req_rate", "http_req_rate", "http_req_rate", "conn_rate", "http_err_rate")
    limit = part.pick_limit(1, 2, 3, 5, 10, 20, *([] if counter == "http_err_rate" else [50, 100, 200]))
    penalty = part.pick("deny", "deny", "gpt0", "gpc0")
    part.table(f"store {counter}(1h)" + ("" if penalty == "deny" else f",{penalty}"))

    rule, refuse = ("tcp-request connection", "reject") if counter == "conn_rate" else ("http-request", "deny deny_status 429")
    exceeded = f"{{ sc_{counter}(0) gt {limit} }}"
    part.lines.append(f"{rule} track-sc0 src")
    if penalty != "deny":
        part.lines.append(f"{rule} {'sc-set-gpt0(0) 1' if penalty == 'gpt0' else 'sc-inc-gpc0(0)'} if {exceeded}")
        exceeded = f"{{ sc_get_{penalty}(0) gt 0 }}"
    part.lines += [f"{rule} {refuse} if {exceeded}", SERVER if counter == "http_err_rate" else OK]

    manners = ["slow"] + ["six"] * (counter != "http_err_rate") + ["h2", "h3"] * (counter == "http_req_rate")
    manners += ["keep-alive"] * (counter != "conn_rate" and part.keeps_connections)
    habits = [rng.choice(manners) for _ in range(4)]
    for phase in PHASES:
        for user in rng.sample(range(4), 2):
            count = max(1, round(limit * rng.uniform(0.2, 0.7)))
            if habits[user] in ("slow", "keep-alive"):
                count = min(count, 10)
            part.step(phase, user, "requests", habits[user], count, "/missing" if counter == "http_err_rate" else "/")
            if rng.random() < 0.1:
                part.command(phase, user, f"clear table {part.name} key {part.address(user)}")


def connections(part: Part, rng: random.Random) -> None:
    """Limits the open connections of each address."""
    limit = part.pick_limit(1, 2, 3, 6, 10, 20)
    part.table("store conn_cur", may_use_peers=False)
    part.lines += ["mode tcp", "tcp-request connection track-sc0 src"]
    part.lines += [f"tcp-request connection reject if {{ sc_conn_cur(0) gt {limit} }}", SERVER]
    if part.pick("plain", "plain", "session-failover") != "plain":
        part.lines.append("FAILOVER")

    for user in range(ROUNDS):
        manner = rng.choice(["slow", "slow", "together"])
        part.step(3 * user + OPENING, user, "keep_open", manner, rng.randint(1, limit))
        part.step(3 * user + EVENT, user, "keep_open", manner, rng.randint(limit, limit + 2))
        part.step(3 * user + EVENT, user, "keep_open", manner, 0)


@dataclass(frozen=True)
class Mark:
    """The ways to test, set and remove a mark on the address KEY."""

    condition: str
    command: str
    undoing_command: str
    action: str = ""
    undoing_action: str = ""


def mark_in(store: str, table: str, file: str) -> Mark:
    entry = f"table {table} key KEY"
    return {
        "gpc0": Mark("sc_get_gpc0(0) gt 0", f"set {entry} data.gpc0 1", f"clear {entry}", "sc-inc-gpc0(0)"),
        "gpt0": Mark("sc_get_gpt0(0) gt 0", f"set {entry} data.gpt0 1", f"set {entry} data.gpt0 0",
                     "sc-set-gpt0(0) 1", "sc-set-gpt0(0) 0"),
        "in_table": Mark(f"src,in_table({table})", f"set {entry}", f"clear {entry}"),
        "acl": Mark(f"src -f {file}", f"add acl {file} KEY", f"del acl {file} KEY",
                    f"add-acl({file}) %[src]", f"del-acl({file}) %[src]"),
        "map": Mark(f"src,map_str({file}) -m found", f"add map {file} KEY yes", f"del map {file} KEY",
                    f"set-map({file}) %[src] yes", f"del-map({file}) %[src]"),
    }[store]


def ban(part: Part, rng: random.Random) -> None:
    """Marks and unmarks addresses, by commands or by their own requests. A mark bans, or grants access."""
    # In 0.6, `clear table` does not delete the entry.
    store = part.pick("gpc0", "gpc0", "gpt0", "gpt0", "gpt0" if part.scenario.is_upgrade else "in_table", "acl", "acl", "map")
    is_by_rule = part.pick("by-command", "by-command" if store == "in_table" else "by-rule") == "by-rule"
    sense = part.pick("bans", "bans", "grants")
    file = f"{part.name}.list"
    mark = mark_in(store, part.name, file)

    if store in ("acl", "map"):
        part.files[file] = ""
    else:
        part.table("store " + ("gpc0" if store == "in_table" else store))
    if store in ("gpc0", "gpt0"):
        part.lines.append("http-request track-sc0 src")
    for action, path in (mark.action, "/mark"), (mark.undoing_action, "/unmark"):
        if is_by_rule and action:
            part.lines.append(f"http-request {action} if {{ path {path} }}")
    part.lines.append(OK + " if { path /mark /unmark }")
    part.lines += [f"http-request deny {'if' if sense == 'bans' else 'unless'} {{ {mark.condition} }}", OK]

    habits = ["slow", rng.choice(["slow", "h3-keep-alive"]), "keep-alive"] if part.keeps_connections else ["slow", "h3", "h2"]
    is_marked = [False] * 3
    for phase in PHASES:
        changed = rng.randrange(3)
        if part.sharing or is_by_rule or part.has_quorum(phase):
            is_marked[changed] = not is_marked[changed]
            if is_by_rule and (is_marked[changed] or mark.undoing_action):
                part.step(phase, changed, "requests", "slow", 1, "/mark" if is_marked[changed] else "/unmark")
            else:
                command = mark.command if is_marked[changed] else mark.undoing_command
                part.command(phase, changed, command.replace("KEY", part.address(changed)))
        for user, habit in enumerate(habits):
            part.step(phase, user, "requests", habit, 1, "/")


def expiry(part: Part, rng: random.Random) -> None:
    """Denies an address for a few seconds around an event: until its entry expires, or its rate has decayed."""
    way = part.pick("ban", "refreshed-ban", "decay")
    if way == "decay":
        part.table("store http_req_rate(3s)")
        part.lines += ["http-request track-sc0 src", "http-request deny if { sc_http_req_rate(0) gt 3 }", OK]
    else:
        part.table("store gpt0", expire="4s")
        part.lines += ["http-request track-sc0 src if { path /mark /refresh }", "http-request sc-set-gpt0(0) 1 if { path /mark }"]
        part.lines += [OK + " if { path /mark /refresh }", f"http-request deny if {{ src,table_gpt0({part.name}) gt 0 }}", OK]

    for user in sorted(rng.sample(range(ROUNDS), 2)):
        opening, event, calm = 3 * user + OPENING, 3 * user + EVENT, 3 * (user + 1) + CALM
        if way == "decay":
            part.step(opening, user, "start_timer", 15, "/")
        else:
            part.step(opening, user, "start_timer", 1, "/mark")
        if way == "refreshed-ban":
            part.step(opening, user, "refresh_timer", 2, 3.5)
        part.step(event, user, "request_between", *((2.3, 3.5) if way == "refreshed-ban" else (0, 2 if way == "decay" else 3.5)))
        part.step(calm, user, "request_between", 6.5 if way == "decay" else 5, 3600)


def sticky(part: Part, rng: random.Random) -> None:
    """Keeps users on their servers while these change. A header selects the server of a user who sticks to none."""
    way = part.pick("stick-on", "stick-on", "store-response", "cookie", "dynamic-cookie", "consistent-hash")
    part.lines += ["balance source" if way == "consistent-hash" else "balance hash req.hdr(x-pick)", "hash-type consistent"]
    part.lines.append(f"option httpchk GET /health/{part.name}")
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
        elif change == "add" and part.has_quorum(phase):
            changes.remove("add")
            part.command(phase, OPERATOR, f"add server {part.name}/{settings(4)}", f"enable server {part.name}/s4")
        elif change and part.has_quorum(phase):
            part.command(phase, OPERATOR, f"set server {part.name}/{server} {change}")
        for user in range(min(6, 2 + phase)):
            part.step(phase, user, "visit", f"/page?{rng.randrange(10**6)}")


def tls(part: Part, rng: random.Random) -> None:
    """Lets a returning client offer its last session, while the operator replaces the certificate."""
    version = part.pick("TLSv1_2", "TLSv1_3")
    has_tickets = part.pick("tickets", "tickets", "no-tls-tickets") == "tickets"
    part.bind_options = f" ssl crt {part.name}.pem " + ("TICKETS" if has_tickets else "no-tls-tickets")
    part.roams = has_tickets  # even a single lb resumes a session without a ticket only on the same `bind` line
    part.files[f"{part.name}.pem"] = "CERTIFICATE0"
    part.lines.append(OK)

    for phase in PHASES:
        is_replaced = rng.random() < 0.25
        if is_replaced:
            upload = f"set ssl cert {part.name}.pem <<\nCERTIFICATE{rng.randint(1, 2)}"
            part.command(phase, OPERATOR, upload, f"commit ssl cert {part.name}.pem")
        # Whether a session outlives its certificate does not depend on the cluster.
        part.step(phase, 0, "handshake", version, "forgetful" if is_replaced else "returning")
        part.step(phase, 1, "handshake", version, "new")


def streams(part: Part, rng: random.Random) -> None:
    """Opens transfers and sessions just before each event."""
    mode = part.pick("http", "http", "plain", "session-failover")
    part.lines += {"http": [], "plain": ["mode tcp"], "session-failover": ["mode tcp", "FAILOVER"]}[mode] + [SERVER]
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
