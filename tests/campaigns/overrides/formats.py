"""Translates the model's keys into files, commands and requests, and reads them back from a node."""

from histories import BACKENDS, BANS, PATHS, ROUTES, SERVERS, USERS
from lab.cluster import CONFIG, SERVER_PORT, Node, fetch, section
from model import Key, Value, Values

PORT = 80
# A command about a server on loopback would apply to one node only.
SERVER_ADDRESSES = {name: f"10.80.0.{number}" for number, name in enumerate(SERVERS, 11)}
# The weights 20, 20 and 10 have the longest cycle of `roundrobin`, with five requests.
BALANCED_REQUESTS = 6
PROXIES = """\
defaults
    mode http
    balance roundrobin
    timeout connect 5s
    timeout client 30s
    timeout server 30s
frontend site
    bind :80
    http-request add-acl(banned.lst) %[urlp(key)] if { path /add }
    http-request del-acl(banned.lst) %[urlp(key)] if { path /del }
    http-request set-map(routes.map) %[urlp(key)] %[urlp(value)] if { path /set }
    http-request del-map(routes.map) %[urlp(key)] if { path /unset }
    http-request deny if { src -f banned.lst }
    http-request return status 200 unless { path / /p /q }
    use_backend %[path,map(routes.map,none)] unless { path / }
    default_backend app
"""


def user_address(user: str) -> str:
    return f"10.81.0.{user}"


def render(files: Values, start: str) -> dict[str, str]:
    """Returns the text of each file. `start` precedes the proxies."""
    config = start + PROXIES
    for name in *BACKENDS, "none":
        config += section(f"backend {name}", [f"http-request return status 200 content-type text/plain string {name}"])
    servers = [
        f"server {name} {address}:{SERVER_PORT} weight {files[name, 'weight']}" + " disabled" * (files[name, "state"] == "maint")
        for name, address in SERVER_ADDRESSES.items() if (name, "line") in files
    ]
    return {
        CONFIG: config + section("backend app", servers),
        BANS: "".join(f"{user_address(user)}\n" for user in USERS if (BANS, user) in files),
        ROUTES: "".join(f"{path} {files[ROUTES, path]}\n" for path in PATHS if (ROUTES, path) in files),
    }


def command(key: Key, value: Value, before: Values) -> str:
    """Returns the command that writes a key, on a node where `before` is in force."""
    name, item = key
    if name == BANS:
        return f"{'add' if value else 'del'} acl {BANS} {user_address(item)}"
    if name == ROUTES:
        return f"{'set' if key in before else 'add'} map {ROUTES} {item} {value}" if value else f"del map {ROUTES} {item}"
    if item != "line":
        return f"set server app/{name} {item} {value}"
    if value:
        return f"add server app/{name} {SERVER_ADDRESSES[name]}:{SERVER_PORT} weight 10; enable server app/{name}"
    return f"disable server app/{name}; wait 5s srv-removable app/{name}; del server app/{name}"


def rule_path(key: Key, value: Value) -> str:
    """Returns the path at which a rule writes a list's entry."""
    name, item = key
    if name == BANS:
        return f"/{'add' if value else 'del'}?key={user_address(item)}"
    return f"/set?key={item}&value={value}" if value else f"/unset?key={item}"


def expected(values: Values) -> dict[str, object]:
    servers = [name for name in SERVERS if (name, "line") in values]
    return {
        "weights": {name: values[name, "weight"] for name in servers},
        "serving": [name for name in servers if values[name, "state"] == "ready" and values[name, "weight"]] or ["503"],
        "bans": [user for user in USERS if (BANS, user) in values],
        "routes": [values.get((ROUTES, path), "none") for path in PATHS],
    }


def observed(node: Node) -> dict[str, object]:
    address = node.address, PORT
    responses = fetch(address, [*PATHS, *["/"] * BALANCED_REQUESTS])
    return {
        "weights": node.weights("app"),
        "serving": sorted(set(responses[len(PATHS):])),
        "bans": [user for user in USERS if fetch(address, ["/user"], user_address(user)) == ["403"]],
        "routes": responses[:len(PATHS)],
    }
