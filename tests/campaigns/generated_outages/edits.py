"""Edits of the configuration. A rule is composed from a phase, an action and a condition; a setting from a keyword and a value."""
from dataclasses import dataclass
from random import Random

from faults import draw_share
from sites import SCANNER_NETWORK, Site, client_address

PORT_PLACES = ("frontend", "bind", "bind port", "certificate")  # an edit there affects all routes of a port


@dataclass(frozen=True)
class Edit:
    """Text for one place in the file.

    The places "global", "frontend" and "backend" take a line, and "bind" and "server" take options. The others replace
    a value: "bind port", "server port", "server count", "target" (a route's backend), "backend name" and "certificate".
    """

    place: str
    text: str
    is_benign: bool  # whether the edit leaves a healthy site, about which lb has no reason to warn
    routes: tuple[str, ...]
    condition: str = ""

    def describe(self, site: Site) -> str:
        routes = " and ".join(self.routes) if len(self.routes) < len(site.routes) else "all routes"
        return f"{self.place} `{f'{self.text} {self.condition}'.strip()}` for {routes}"


@dataclass(frozen=True)
class Setting:
    place: str
    template: str
    benign: tuple[object, ...] = ()
    risky: tuple[object, ...] = ()


def settings(site: Site) -> list[Setting]:
    found = [
        Setting("global", "nbthread {}", benign=(3 - site.threads,)),
        Setting("frontend", "maxconn {}", benign=(500,), risky=(1,)),
        Setting("frontend", "timeout client {}", benign=("2m",), risky=("1",)),
        Setting("backend", "timeout server {}", benign=("2m",), risky=("1",)),
        Setting("backend", "balance {}", benign=("first", "static-rr")),
        Setting("server", "weight {}", benign=(10,), risky=(0,)),
        Setting("server", "maxconn {}", benign=(100,), risky=(1,)),
        Setting("server", "{}", risky=("disabled", "check inter 1s port 9")),
        Setting("bind port", "+{}", risky=(100,)),
        Setting("server port", "{}", risky=(9,)),
        Setting("server count", "{}", benign=(1,), risky=(0,)),
        Setting("backend name", "{}", benign=("renamed",)),
    ]
    if site.protocol == "udp":
        return [*found, Setting("frontend", "accepted-payload-size {}", benign=(4096,), risky=(512,)),
                Setting("frontend", "proxy-responses {}", benign=(2,), risky=(0,))]

    found += [
        Setting("frontend", "rate-limit sessions {}", benign=(1000,), risky=(1,)),
        Setting("backend", "retries {}", benign=(0, 5)),
        Setting("bind", "{}", benign=("backlog 500",), risky=("accept-proxy",) if site.protocol != "http3" else ()),
        Setting("server", "{}", risky=("send-proxy", "send-proxy-v2")),
        Setting("target", "{}", risky=("none", "other") if len(site.routes) > 1 else ("none",)),
    ]
    if site.has_tls:
        found += [Setting("bind", "{}", risky=("verify required ca-file other-ca.pem",)),
                  Setting("certificate", "{}", benign=("renewed",), risky=("expired", "untrusted", "misnamed"))]
    else:
        found.append(Setting("bind", "{}", risky=("ssl crt site.pem",)))
    if site.has_server_tls and site.protocol != "passthrough":
        found.append(Setting("server", "{}", risky=("no-ssl", "verifyhost other.test", "ca-file other-ca.pem")))
    else:
        found.append(Setting("server", "{}", risky=("ssl verify none",)))
    if site.is_http:
        found += [
            Setting("global", "tune.http.maxhdr {}", benign=(200,), risky=(4,)),
            Setting("backend", "http-reuse {}", benign=("never", "always")),
            Setting("frontend", "option {}", benign=("forwardfor", "http-buffer-request")),
        ]
    return found


def rules(site: Site) -> list[Setting]:
    found = [Setting("frontend", "tcp-request connection {}", risky=("reject",))]
    if site.protocol == "udp":
        return found
    if site.protocol == "http3":
        found = []  # QUIC has no TCP connection
    found.append(Setting("frontend", "tcp-request content {}", benign=("set-var(txn.seen) int(1)",), risky=("reject", "silent-drop")))
    if not site.is_http:
        return [*found, Setting("backend", "tcp-response content {}", benign=("accept",), risky=("reject", "close"))]

    refusals = ("deny", "deny deny_status 429", "return status 404", "reject", "tarpit", "auth", "silent-drop")
    detours = ("redirect prefix / code 307", "redirect prefix /v2 code 307", "set-path /v2%[path]", "set-header host other.test")
    for place in ("frontend", "backend"):
        found += [
            Setting(place, "http-request {}", benign=("set-header x-edge 1", "del-header x-debug"), risky=refusals + detours),
            Setting(place, "http-response {}", benign=("set-header x-frame-options DENY",), risky=("deny deny_status 403", "set-status 404")),
        ]
    return found


def draw(random: Random, site: Site, is_benign: bool) -> Edit:
    routes = tuple(route.name for route in site.routes)
    if random.random() < 0.5:
        routes = (random.choice(routes),)
    is_rule = random.random() < 0.4
    # A risky rule is benign if it only matches addresses that no client has.
    is_ban = is_rule and is_benign and (site.protocol == "udp" or random.random() < 0.5)
    takes_benign_value = is_benign and not is_ban

    candidates = rules(site) if is_rule else settings(site)
    setting = random.choice([each for each in candidates if (each.benign if takes_benign_value else each.risky)])
    text = setting.template.format(random.choice(setting.benign if takes_benign_value else setting.risky))

    if setting.place == "global":
        routes = tuple(route.name for route in site.routes)
    elif setting.place in PORT_PLACES:
        ports = {route.port for route in site.routes if route.name in routes}
        routes = tuple(route.name for route in site.routes if route.port in ports)

    condition = ""
    if is_ban:
        condition = f"if {{ src {SCANNER_NETWORK} }}"
    elif is_rule and (clients := draw_share(random, site.clients)) != site.clients:
        condition = f"if {{ src {' '.join(map(client_address, clients))} }}"
    return Edit(setting.place, text, is_benign, routes, condition)
