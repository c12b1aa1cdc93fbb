"""Turns a seed into a site: a frontend with one protection and some ordinary routes, its backends, and its requests."""
from dataclasses import dataclass
from random import Random

import traffic
from protections import PROTECTIONS, Protection
from traffic import Request

SPELLINGS = 24
HARMLESS_REQUESTS = 14

# The server of each backend. Only the server `applications` holds the protected resources.
SERVERS = {"open": "applications", "closed": "applications", "assets": "assets", "workers": "workers"}
ROUTES = [
    "assets if { path_end .css .js .png }",
    "assets if { path_beg /img/plain/https:// }",
    "assets if { path_beg /my%20files/ }",
    "workers if { path_reg ^/api/v4/projects/[^/]+/repository/ }",
    "workers if { path_reg ^/_matrix/client/v3/rooms/[^/]+/event/[^/]+$ }",
    "workers if { path_beg /bucket/ /dav/ }",
]


@dataclass(frozen=True)
class Site:
    seed: int
    protection: Protection
    # The frontend's `http-request` rules and `use_backend` rules, without those keywords.
    rules: list[str]
    routes: list[str]
    # The `http-request` rules of each backend that has some.
    backend_rules: dict[str, list[str]]
    spellings: list[Request]
    harmless: list[Request]


def refusing_rule(action: str, condition: str, staff: str) -> str:
    """Returns a rule that also exempts the clients for which `staff` holds, unless it is a plain `deny` with a test."""
    if action == "deny" and condition != "if":
        return f"{action} {condition}"
    if condition.startswith("if"):
        return f"{action} {condition} !{staff}"
    return f"{action} {condition} || {staff}"


def draw(seed: int) -> Site:
    random = Random(seed)
    protection = PROTECTIONS[seed % len(PROTECTIONS)]
    routes = random.sample(ROUTES, random.randint(0, 3))
    if protection.route:
        routes.insert(0, protection.route)

    action = random.choice(["deny", "deny", "deny deny_status 404", "auth realm staff"])
    # No request is from the staff.
    staff = "{ http_auth(staff) }" if action.startswith("auth") else "{ src 192.0.2.0/24 }"
    rules = list(protection.rules)
    if protection.condition:
        rules.append(refusing_rule(action, protection.condition, staff))
    if protection.name == "stripped":
        rules.append(r"replace-path ^/site(/.*) \1")

    backend_rules = {"closed": [f"{action} unless {staff}"]}
    if random.random() < 0.3:
        # A refusing rule that protects no path must not attract requests to its backend.
        backend_rules["assets"] = backend_rules["workers"] = ["deny if { method TRACE }"]

    spellings = traffic.draw_spellings(random, protection, SPELLINGS)
    harmless = traffic.draw_harmless(random, protection, HARMLESS_REQUESTS)
    return Site(seed, protection, rules, routes, backend_rules, spellings, harmless)
