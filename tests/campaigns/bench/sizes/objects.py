"""Commands, API requests, scrapes and reloads among many objects of one kind.

Each operation on a single object names the last one, which a linear search finds latest.
"""
import contextlib
import re
import secrets
from pathlib import Path

from lab.certificates import revocation_list
from lab.waits import until
from loads import TIMEOUT, Failure, connect
from scenarios import MAXCONN

from .proxy import ORIGIN, Proxy
from .steps import RELOAD, Cycle, Job, Scenario, Step, constant, each, linear, step, with_requests

Started = tuple[Proxy, list[Cycle]]
# The checks run so rarely that they cost nothing.
SERVER = f"{ORIGIN}:80 check inter 24h"
LAST_SERVER = f"server last {SERVER} agent-check agent-port 80 agent-inter 24h\noutlier-ejection\n"
RESPOND = "http-request return status 200\n"
# No kind of object should make these slower.
PROCESS_WIDE = each(constant(
    "help", "echo text", "show version", "show cli level", "show cli sockets", "show env",
    "show libs", "show schema json", "show startup-logs", "show threads", "show activity", "show pools", "show tasks",
    "show events", "show peers", "show resolvers", "show cache", "show quic", "show defaults",
    "show tls-keys", "show ssl providers", "set timeout cli 1h", "set severity-output number", "wait 1",
    "set maxconn global 0", "set rate-limit connections global 0", "set rate-limit http-compression global 0",
    "GET /v3/health",
))
# These cover every proxy.
SUMMARIES = "show info", "show dev", "show errors", "GET runtime/info"
# These cover every proxy and server.
STATISTICS = (
    "GET /metrics", "show stat", "show servers state", "show servers conn", "dump stats-file", "clear counters all",
    "show problems", "GET /lb/v1/problems", "GET /lb/v1/load", "GET /lb/v1/topology", "GET /lb/v1/servers",
    "GET stats/native", "GET /stats",
)


def everywhere(statistics: Job = Job.CONSTANT, summaries: Job = Job.CONSTANT) -> list[Cycle]:
    """Returns the cycles with which most scenarios end."""
    steps = [*(step(text, summaries) for text in SUMMARIES), *(step(text, statistics) for text in STATISTICS)]
    return [*PROCESS_WIDE, *each(steps), [RELOAD]]


def server_commands(list_edits: Job = Job.CONSTANT, totals: Job = Job.CONSTANT) -> list[Cycle]:
    """Returns the operations on one server.

    `list_edits` is the job of those that replace a list of its backend, and `totals` that of the backend's row of
    statistics, which sums counters of all its servers.
    """
    options = ("addr 127.0.2.1 port 80", "agent up")
    path = "runtime/backends/app/servers"
    return [
        *each(constant(
            "get weight app/last", "set maxconn server app/last TURN", "clear counters server app/last",
            "shutdown sessions server app/last", "show default-server app", "show outliers app/last",
            "clear outliers app/last", *(f"set server app/last {option}" for option in options), f"GET {path}/last",
            f'PUT {path}/last {{"weight": TURN}}', "GET configuration/backends/app/servers/last",
        )),
        [step("show stat app 2 -1", totals)],
        constant("set weight app/last TURN"),
        constant("set server app/last health down", "set server app/last health up"),
        constant("disable server app/last", "wait 1s srv-removable app/last", "enable server app/last"),
        constant("disable health app/last", "enable health app/last"),
        constant("disable agent app/last", "enable agent app/last"),
        [step(text, list_edits) for text in (f"add server app/new {SERVER}", "del server app/new")],
        [step(f"set server app/last {option}", list_edits) for option in ("check-port 80", "agent-send text")],
    ]


def backend_commands() -> list[Cycle]:
    return [
        constant("unpublish backend app", "publish backend app"),
        [step("add backend new from base", Job.COPY), *constant("wait 1s be-removable new"), step("del backend new", Job.COPY)],
        constant("GET configuration/backends/app"),
    ]


def many_servers(size: int) -> str:
    return f"default_backend app\nbackend app\nbalance roundrobin\nserver-template s {size - 1} {SERVER}\n{LAST_SERVER}"


def many_backends(size: int) -> str:
    others = "".join(f"backend b{n}\nserver s {SERVER}\n" for n in range(size - 1))
    return f"default_backend app\n{others}backend app\n{LAST_SERVER}"


def servers(stack: contextlib.ExitStack, lb: Path, size: int) -> Started:
    proxy = Proxy(stack, lb, many_servers(size))
    lists = linear("GET runtime/backends/app/servers", "GET configuration/backends/app/servers")
    one = constant(f"show stat app 4 {size}")
    return proxy, [*server_commands(Job.COPY, Job.LINEAR), *each(lists), one, *everywhere(Job.LINEAR)]


def backends(stack: contextlib.ExitStack, lb: Path, size: int) -> Started:
    proxy = Proxy(stack, lb, many_backends(size))
    one = constant("show servers state app", "show servers conn app", "GET stats/native?type=backend&name=app")
    lists = linear("show backend", "show default-server", "show outliers", "GET configuration/backends")
    return proxy, [*server_commands(), *backend_commands(), *each(one + lists), *everywhere(Job.LINEAR, Job.LINEAR)]


def added_servers(stack: contextlib.ExitStack, lb: Path, size: int) -> Started:
    proxy = Proxy(stack, lb, "".join(f"backend b{n}\n" for n in range(size // 10)))
    for first in range(0, size, 100):
        proxy.command(";".join(f"add server b{n // 10}/s{n} {ORIGIN}:80" for n in range(first, first + 100)))
    return proxy, [constant(f"add server b0/new {ORIGIN}:80 guid new", "del server b0/new"), [RELOAD]]


def frontends(stack: contextlib.ExitStack, lb: Path, size: int) -> Started:
    others = "".join(f"frontend f{n}\nbind HOST:{10000 + n}\n" for n in range(1, size))
    # Each thread needs a descriptor for each `bind` line.
    proxy = Proxy(stack, lb, f"{others}frontend last\nbind HOST:10000\nbackend app\n{LAST_SERVER}", threads=1)
    one = constant(
        "set maxconn frontend last TURN", "show stat last 1 -1", "show sess frontend last", "show ssl sni -f last",
        "GET configuration/frontends/last", "GET configuration/frontends/last/binds", "show fd 0",
    )
    return proxy, [
        *each(one + linear("show fd", "GET configuration/frontends")),
        constant("disable frontend last", "enable frontend last"),
        constant("shutdown frontend fTURN"),
        *backend_commands(),
        *everywhere(Job.LINEAR, Job.LINEAR),
    ]


def address(number: int) -> str:
    return f"10.0.{number // 256}.{number % 256}"


def list_commands(kind: str, file: str, key: str, last: str) -> list[Cycle]:
    """Returns the operations on single entries. `key` is not in the list, and `last` is."""
    value = " value" * (kind == "map")
    entries = f"runtime/{kind}s/{file}/entries"
    body = f'{{"key": "{key}", "value": "value"}}' if kind == "map" else f'{{"value": "{key}"}}'
    edits = [f"add {kind} {file} {key}{value}", *[f"set map {file} {key} other"] * (kind == "map"), f"del {kind} {file} {key}"]
    requests = [f'PUT {entries}/{key} {{"value": "other"}}'] * (kind == "map")
    return [
        with_requests(constant(*edits)),
        constant(f"POST {entries} {body}", *requests, f"DELETE {entries}/{key}"),
        *each(constant(f"get {kind} {file} {last}", f"GET {entries}/{last}", f"GET runtime/{kind}s/{file}")),
    ]


def replacement(kind: str, file: str, size: int) -> Cycle:
    """Returns the steps that replace all entries of a list, through a new version."""
    def fill(proxy: Proxy, turn: int) -> None:
        for first in range(0, size, 500):
            lines = (address(n) + " value" * (kind == "map") for n in range(first, min(size, first + 500)))
            proxy.command(f"add {kind} @{turn} {file} <<\n" + "\n".join(lines) + "\n")

    return [
        *constant(f"prepare {kind} {file}"),
        Step(f"add {kind} @TURN {file} <<", Job.LINEAR, fill),
        *with_requests(linear(f"clear {kind} {file}", f"commit {kind} @TURN {file}")),
    ]


def many_entries(size: int) -> str:
    for name in "str", "ip", "beg":
        Path(f"{name}.map").write_text("".join(f"{address(n)} value\n" for n in range(size)))
    Path("ip.acl").write_text("".join(f"{address(n)}\n" for n in range(size)))
    lookups = "%[src,map_ip(ip.map)]%[path,map_str(str.map)]%[path,map_beg(beg.map)]"
    return f"http-request deny if {{ src -f ip.acl }}\nhttp-request set-header x-values {lookups}\n{RESPOND}"


def entries(stack: contextlib.ExitStack, lb: Path, size: int) -> Started:
    proxy = Proxy(stack, lb, many_entries(size))
    proxy.open_clients()
    lists = {"str.map": "map", "ip.map": "map", "beg.map": "map", "ip.acl": "acl"}
    dumps = linear("show map str.map", "show acl ip.acl", "GET runtime/maps/str.map/entries", "GET runtime/acls/ip.acl/entries")
    return proxy, [
        *(cycle for file, kind in lists.items() for cycle in list_commands(kind, file, "10.1.0.0", address(size - 1))),
        *each(dumps + constant("show map", "show acl")),
        replacement("map", "str.map", size),
        replacement("acl", "ip.acl", size),
        *everywhere(),
    ]


def rules(stack: contextlib.ExitStack, lb: Path, size: int) -> Started:
    unused = "".join(f"http-request deny if {{ path /{n} }}\n" for n in range(size))
    # The last lists belong to a backend, so that the requests need not pass the rules.
    text = f"default_backend app\nbackend unused\n{unused}backend app\n{many_entries(1)}"
    proxy = Proxy(stack, lb, text, settings="set-var proc.limit int(1)")
    proxy.open_clients()
    proxy.command("experimental-mode on")
    return proxy, [
        *list_commands("map", "str.map", "10.1.0.0", address(0)),
        *list_commands("acl", "ip.acl", "10.1.0.0", address(0)),
        *each(constant("set var proc.limit int(TURN)", "get var proc.limit")),
        *each(linear("show acl", "show map", "GET runtime/acls", "GET runtime/maps")),
        *everywhere(),
    ]


TABLE = "stick-table type ip size 20k expire 1h store gpc0,http_req_rate(10s)\n"
TABLE_COMMANDS = [
    constant("set table last key 10.1.0.0 data.gpc0 1", "show table last key 10.1.0.0", "clear table last key 10.1.0.0"),
    *each(constant(
        'POST runtime/stick_tables/last/entries {"key": "10.1.0.1", "data_type": {"gpc0": 1}}',
        "GET runtime/stick_tables/last/entries?key=10.1.0.1", "GET runtime/stick_tables/last",
    )),
]


def table_entries(stack: contextlib.ExitStack, lb: Path, size: int) -> Started:
    proxy = Proxy(stack, lb, f"backend last\n{TABLE}")
    for first in range(0, size, 100):
        proxy.command(";".join(f"set table last key {address(n)} data.gpc0 1" for n in range(first, first + 100)))
    dumps = linear("show table last", "clear table last data.gpc0 gt 1", "GET runtime/stick_tables/last/entries")
    return proxy, [*TABLE_COMMANDS, *each(dumps + constant("show table")), *everywhere()]


def tables(stack: contextlib.ExitStack, lb: Path, size: int) -> Started:
    proxy = Proxy(stack, lb, "".join(f"backend t{n}\n{TABLE}" for n in range(size - 1)) + f"backend last\n{TABLE}")
    return proxy, [*TABLE_COMMANDS, *each(linear("show table", "GET runtime/stick_tables", "GET /metrics")), [RELOAD]]


def transactions(kind: str, content: str, *while_unused: Step) -> list[Cycle]:
    """Returns the life of a TLS file that no `bind` line uses."""
    upload = f"set ssl {kind} new.{kind} <<\n{content}"
    creation = constant(
        f"new ssl {kind} new.{kind}", upload, f"abort ssl {kind} new.{kind}", upload, f"commit ssl {kind} new.{kind}",
        f"show ssl {kind} new.{kind}",
    )
    return [[*creation, *while_unused, *constant(f"del ssl {kind} new.{kind}")]]


def certificates(stack: contextlib.ExitStack, lb: Path, size: int) -> Started:
    pem = Path("site.pem").read_text()
    certificate = pem[pem.index("-----BEGIN CERTIFICATE"):]
    crl = revocation_list(pem)
    names = [*(f"c{n}.pem" for n in range(size - 1)), "last.pem"]
    for name in names:
        # The comment makes each file distinct, so that none can share another's result.
        Path(name).write_text(f"# {name}\n{pem}")
    Path("sites").write_text("".join(f"{name} {name}.test\n" for name in names))
    key = secrets.token_urlsafe(48).replace("-", "a").replace("_", "a")
    Path("tickets").write_text(f"{key}\n" * 3)

    proxy = Proxy(stack, lb, "bind HOST:443 ssl crt-list sites tls-ticket-keys tickets")
    one = constant(
        "show ssl cert last.pem", "dump ssl cert last.pem", "GET runtime/ssl_certs/last.pem", f"set ssl tls-key tickets {key}",
    )
    dumps = linear(
        "show ssl cert", "show ssl crt-list sites", "show ssl sni", "show ssl ocsp-response", "show ssl ocsp-updates",
        "show ssl jwt", "acme status", "GET runtime/ssl_crt_lists/entries?name=sites", "GET /metrics", "show problems",
        "GET runtime/ssl_certs",
    )
    listing = [step(f"{verb} ssl crt-list sites new.cert", Job.COPY) for verb in ("add", "del")]
    appending = constant(f"add ssl ca-file new.ca-file <<\n{certificate}", "commit ssl ca-file new.ca-file")
    return proxy, [
        constant(f"set ssl cert last.pem <<\n{pem}", "commit ssl cert last.pem"),
        *transactions("cert", pem, *listing, *constant("add ssl jwt new.cert", "del ssl jwt new.cert")),
        *transactions("ca-file", certificate, *appending),
        *transactions("crl-file", crl),
        *each(one + dumps),
        *PROCESS_WIDE,
        [RELOAD],
    ]


def open_sessions(stack: contextlib.ExitStack, lb: Path, text: str, size: int) -> Proxy:
    """Starts a proxy whose sessions wait in a rule, so that they need no servers."""
    waiting = "frontend waiting\nmode tcp\nbind HOST:81\ntcp-request inspect-delay 1h\ntcp-request content accept if WAIT_END"
    # The limit on open files may allow slightly fewer.
    count = min(size, MAXCONN - 100)
    proxy = Proxy(stack, lb, f"{text}{waiting}", maxconn=count + 100)
    for _ in range(count):
        stack.enter_context(connect((proxy.host, 81), False))
    proxy.wait()
    return proxy


def sessions(stack: contextlib.ExitStack, lb: Path, size: int) -> Started:
    proxy = open_sessions(stack, lb, many_backends(1), size)
    ids = re.findall(r"(?m)^(0x\w+):", proxy.command("show sess frontend waiting"))
    return proxy, [
        [Step("show sess ID", Job.CONSTANT, lambda proxy, turn: proxy.command(f"show sess {ids[-turn]}"))],
        [Step("shutdown session ID", Job.CONSTANT, lambda proxy, turn: proxy.command(f"shutdown session {ids[-turn]}"))],
        *each(linear("show sess", "show sess all", "show fd")),
        *server_commands(),
        constant("disable frontend site", "enable frontend site"),
        *everywhere(),
    ]


def sessions_and_backends(stack: contextlib.ExitStack, lb: Path, size: int) -> Started:
    text = "".join(f"backend b{n}\n" for n in range(size))
    return open_sessions(stack, lb, text, size), [linear("show sess")]


def cluster(stack: contextlib.ExitStack, lb: Path, size: int) -> Started:
    Path("secret").touch(0o600)
    Path("secret").write_text(secrets.token_hex())
    numbers = 1, 2, 3
    members = "".join(f"node n{number} 127.0.1.{number}:7000\n" for number in numbers)
    directory = Path(f"data-{secrets.token_hex(4)}-HOST").absolute()
    section = f"cluster site\n{members}data-dir {directory}\nsecret-file {Path('secret').absolute()}\n"
    text = f"{many_entries(1)}{many_backends(size)}{section}"
    proxy, *others = (Proxy(stack, lb, text, settings=f"localpeer n{number}", host=f"127.0.1.{number}") for number in numbers)
    proxy.companions = [pid for other in others for pid in other.members]

    if not until(lambda: "stale" not in proxy.command("show map ip.map"), TIMEOUT):
        raise Failure("the cluster has no leader")
    for first in range(0, size, 100):
        proxy.command("add map str.map <<\n" + "".join(f"key{n} value\n" for n in range(first, first + 100)))
    proxy.open_clients()
    return proxy, [
        *each(constant("set weight app/last TURN", "@local set maxconn server app/last TURN", "get weight app/last")),
        constant("disable server app/last", "enable server app/last"),
        constant(f"add server app/new {SERVER}", "del server app/new"),
        *list_commands("map", "str.map", "10.1.0.0", "key0"),
        *each(linear("@sum show stat", "GET /lb/v1/cluster", *(f"show cluster {word}" for word in ("status", "health")))),
        *each(constant("show cluster events", "show cluster history", "show cluster routes")),
        [RELOAD],
    ]


SCENARIOS = {
    "servers": Scenario("Servers with checks, in one backend", servers),
    "backends": Scenario("Backends with one checked server each", backends),
    "added-servers": Scenario("Servers from `add server`, ten in each backend", added_servers),
    "frontends": Scenario("Frontends with one `bind` line each", frontends),
    "entries": Scenario("Entries in each of three maps and an ACL", entries),
    "rules": Scenario("Rules with an inline ACL each", rules),
    "table-entries": Scenario("Entries in a stick table", table_entries),
    "tables": Scenario("Stick tables", tables),
    "certificates": Scenario("Certificates in a crt-list", certificates),
    "sessions": Scenario("Waiting sessions", sessions),
    "sessions-backends": Scenario("Waiting sessions, and as many backends", sessions_and_backends),
    "cluster": Scenario("Backends, and as many stored map entries, on three nodes", cluster),
}
