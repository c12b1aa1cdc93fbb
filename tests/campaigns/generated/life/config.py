"""Writes the configuration. Each scenario has an address of its own, which is also the name of its proxy."""
from .scenario import LINES, Scenario, action

CERTIFICATE = "site.pem"
PROXY_PORT = 8000
SERVER_PORTS = {"s1": 8001, "s2": 8002}
# Checks go to a port of their own, so that the servers receive only traffic.
CHECK_PORT = 9000

# The last line restores the default of HAProxy 3.2, as the migration guide advises.
HEADER = """\
global
    nbthread 1
    maxconn 4000
    max-spread-checks 1
    log stdout format raw local0
    stats socket unix@{name}.sock level admin
defaults
    mode http
    log global
    balance roundrobin
"""


def section(scenario: Scenario, address: str) -> str:
    bind = f"bind {address}:{PROXY_PORT} {transport(scenario.get('front'), f'ssl crt {CERTIFICATE}')}"
    if "accept-proxy" in scenario:
        bind += " accept-proxy"
    lines = [f"listen {address}", bind]

    # `%B` delays the line until the end of the session.
    if scenario.get("mode") == "tcp":
        lines += ["mode tcp", 'log-format "%f %ci %ts - %s %rc %B"']
    else:
        lines += ['log-format "%f %ci %ts %ST %s %rc %B"']
    lines += [f"{name} {scenario[name].replace(',', ' ')}" for name in LINES if name in scenario]
    if "splice" in scenario:
        lines += ["option splice-request", "option splice-response"]

    lines.append(f"default-server {server_options(scenario)}")
    lines.append(f"server s1 {address}:{SERVER_PORTS['s1']}")
    if "second" in scenario:
        role = "backup" if scenario["second"] == "backup" else ""
        lines.append(f"server s2 {address}:{SERVER_PORTS['s2']} {role}")
    return "\n    ".join(lines) + "\n"


def server_options(scenario: Scenario) -> str:
    options = ["pool-purge-delay 1h", transport(scenario.get("back"), "ssl verify none")]
    if "send-proxy" in scenario:
        options.append(scenario["send-proxy"])
    if "maxconn" in scenario:
        options.append(f"maxconn {scenario['maxconn']}")

    if "check" in scenario or "observe" in scenario or action(scenario, "event") in ("sick", "crash", "recover"):
        options.append(f"check port {CHECK_PORT} inter 1h rise 2 fall 2")
    if "observe" in scenario:
        layer = "layer4" if scenario.get("mode") == "tcp" else "layer7"
        options.append(f"observe {layer} error-limit 1 on-error {scenario['observe']}")
    if "on-marked-down" in scenario:
        options.append("on-marked-down shutdown-sessions")
    if "on-marked-up" in scenario:
        options.append("on-marked-up shutdown-backup-sessions")
    return " ".join(options)


def transport(kind: str | None, tls: str) -> str:
    return {None: "", "tls": tls, "h2": f"{tls} alpn h2", "h2c": "proto h2"}[kind]
