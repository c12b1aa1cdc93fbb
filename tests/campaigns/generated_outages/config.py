"""The files that describe a scenario to lb and to nftables."""
from dataclasses import dataclass

from edits import Edit
from faults import NetworkFault, ScriptFault
from scenario import Scenario
from sites import ADDRESS, HOST, SERVER_PORT, Route, Site, client_address

METRICS_PORT = 8404

PREAMBLE = f"""
defaults
    timeout connect 2s
    timeout client 60s

frontend metrics
    mode http
    bind {ADDRESS}:{METRICS_PORT}
    http-request use-service prometheus-exporter
"""

FASTCGI_APPLICATION = """
fcgi-app application
    docroot /srv
    pass-header authorization
"""

SCRIPT = """core.register_action("approve", {{ "tcp-req", "http-req" }}, function(txn)
    if txn:get_var("txn.broken") then
        {failure}
    end
    txn:set_var("txn.approved", true)
end)
"""

SCRIPT_FAILURES = {
    "raises": 'error("the database is unreachable")',
    "returns": "return",
    "sleeps": "core.sleep(20)",
    "aborts": "return act.ERROR",
}


def script(fault: ScriptFault) -> str:
    return SCRIPT.format(failure=SCRIPT_FAILURES[fault.failure])


def firewall(fault: NetworkFault, site: Site) -> str:
    addresses = ", ".join(fault.servers or map(client_address, fault.clients))
    field = "saddr" if fault.direction == "from servers" else "daddr"
    packets = {"all": "", "new": "tcp flags == syn", "large": "meta length > 1000", "half": "numgen random mod 2 == 0"}[fault.packets]
    action = "meta l4proto tcp reject with tcp reset" if fault.action == "reject" and site.protocol != "udp" else fault.action
    return f"""table ip fault {{
    chain input {{
        type filter hook input priority 0
        ip {field} {{ {addresses} }} {packets} {action}
    }}
}}
"""


def section(header: str, lines: list[str]) -> str:
    return f"\n{header}\n" + "".join(f"    {line.strip()}\n" for line in lines if line)


@dataclass(frozen=True)
class Configuration:
    site: Site
    script: ScriptFault | None
    edit: Edit | None

    def edited(self, place: str, *routes: Route, default: object = "") -> str:
        """Returns the edit's text if the edit is for `place` in one of `routes`, and otherwise `default`."""
        edit = self.edit
        if edit and edit.place == place and any(route.name in edit.routes for route in routes):
            return f"{edit.text} {edit.condition}".strip()
        return str(default)

    def backend_name(self, route: Route) -> str:
        return f"{self.edited('backend name', route, default='pool')}_{route.name}"

    def server_lines(self, route: Route) -> list[str]:
        site = self.site
        options = {"grpc": ["proto h2"], "fastcgi": ["proto fcgi"]}.get(site.protocol, [])
        has_tls = site.has_server_tls and site.protocol != "passthrough"
        if has_tls:
            options.append(f"ssl verify required ca-file ca.pem verifyhost {HOST}")
        if site.has_checks:
            options.append("check inter 3s" + " no-check-ssl" * has_tls)
        options.append(self.edited("server", route))

        port = self.edited("server port", route, default=SERVER_PORT)
        count = int(self.edited("server count", route, default=len(route.servers)))
        return [f"server s{number + 1} {address}:{port} {' '.join(options)}" for number, address in enumerate(route.servers[:count])]

    def udp_section(self, route: Route) -> str:
        site = self.site
        lines = [f"dgram-bind {ADDRESS}:{self.bind_port(route)}", f"balance {site.balance}", f"timeout server {site.server_timeout}s"]
        if site.requests_per_connection == 1:
            lines += ["proxy-requests 1", "proxy-responses 1"]
        if site.has_checks:
            lines += ["option udp-check", "tcp-check send ping", "tcp-check expect string pong"]
        lines += [self.edited("frontend", route), self.edited("backend", route), *self.server_lines(route)]
        return section(f"udp-lb {self.backend_name(route)}", lines)

    def bind_port(self, *routes: Route) -> int:
        port = routes[0].port
        return port + int(self.edited("bind port", *routes, default=0))

    def bind_line(self, routes: list[Route]) -> str:
        site = self.site
        words = [f"bind {'quic4@' * (site.protocol == 'http3')}{ADDRESS}:{self.bind_port(*routes)}"]
        if site.has_tls:
            words.append(f"ssl crt {self.edited('certificate', *routes, default='site')}.pem")
            if site.is_http:
                words.append({"http2": "alpn h2", "grpc": "alpn h2", "http3": "alpn h3"}.get(site.protocol, "alpn http/1.1"))
        elif site.protocol == "grpc":
            words.append("proto h2")
        if site.has_client_certificates:
            words.append("verify required ca-file ca.pem")
        return " ".join([*words, self.edited("bind", *routes)])

    def script_lines(self) -> list[str]:
        if not self.script:
            return []
        phase = "http-request" if self.site.is_http else "tcp-request content"
        lines = [] if self.site.is_http else ["tcp-request inspect-delay 30s"]
        lines += [f"{phase} set-var(txn.broken) src,map_ip(broken.map)", f"{phase} lua.approve"]
        if self.script.consequence == "denied":
            lines.append(f"{phase} {'deny' if self.site.is_http else 'reject'} unless {{ var(txn.approved) -m found }}")
        else:
            lines.append("option literal-rules")
        return lines

    def routing_line(self, route: Route) -> str:
        target = self.edited("target", route)
        if target == "none":
            return ""
        backend = next(other for other in self.site.routes if other != route) if target == "other" else route
        terms = [f"{{ path_beg /{route.name}/ }}"] * self.site.is_http
        if self.script and self.script.consequence == "unrouted":
            terms.append("{ var(txn.approved) -m found }")
        if not terms or (len(self.site.routes) == 1 and not self.script):
            return f"default_backend {self.backend_name(backend)}"
        return f"use_backend {self.backend_name(backend)} if {' '.join(terms)}"

    def __str__(self) -> str:
        site = self.site
        text = section("global", [
            "shared-config on",
            "stats socket unix@admin.sock level admin cluster-write",
            "maxconn 1000",
            f"nbthread {site.threads}" * (not self.edited("global", *site.routes).startswith("nbthread")),
            "tune.lua.bool-sample-conversion normal" * bool(self.script),
            "lua-load approve.lua" * bool(self.script),
            self.edited("global", *site.routes),
        ])
        text += PREAMBLE + FASTCGI_APPLICATION * (site.protocol == "fastcgi")
        if site.protocol == "udp":
            return text + "".join(map(self.udp_section, site.routes))

        mode = "mode http" if site.is_http else "mode tcp"
        for port in sorted({route.port for route in site.routes}):
            routes = [route for route in site.routes if route.port == port]
            lines = [mode, self.bind_line(routes), self.edited("frontend", *routes), *self.script_lines()]
            text += section(f"frontend port_{port}", [*lines, *map(self.routing_line, routes)])
        for route in site.routes:
            text += section(f"backend {self.backend_name(route)}", [
                mode,
                f"balance {site.balance}",
                f"timeout server {site.server_timeout}s",
                "option redispatch" * site.has_redispatch,
                "use-fcgi-app application" * (site.protocol == "fastcgi"),
                self.edited("backend", route),
                *self.server_lines(route),
            ])
        return text


def render(scenario: Scenario, is_edited: bool) -> str:
    fault = scenario.fault
    edit = fault if is_edited and isinstance(fault, Edit) else None
    return str(Configuration(scenario.site, fault if isinstance(fault, ScriptFault) else None, edit))
