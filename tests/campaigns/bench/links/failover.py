"""Traffic through a VIP that an lb cluster holds, or keepalived for HAProxy."""
import contextlib
import functools
import os
import signal
import socket
import time
from dataclasses import replace
from pathlib import Path

from comparison import CPU, HAPROXY, SPLICING, Results, Settings
from processes import family
from scenarios import CLOSE, CROWD, HTTP1, TCP, Scenario

from . import clients, throughput
from .nodes import NODES, PROBE_INTERVAL, SESSION_FAILOVER, Deployment, start_nodes, verify, wait_for_holder
from .rounds import FAILED, P99, SERVED, Case, Figures, alternate, percentile
from .sites import BACK, CLIENT, Site

CROWD_TIMEOUT = 120
# Each turn needs a new cluster, and takes over half a minute.
MAX_CROWD_ROUNDS = 2
# `prefer` is missing, because it would move the VIP during the measurement.
CLUSTER_OPTIONS = f"""spread on
shared-config on
shared-health on
virtual-mac 00:00:5e:00:01:01
virtual-route 192.0.2.0/24 via {CLIENT}
track-interface back
track-script /bin/true
notify /bin/true
notify-verify /bin/true
notify-master /bin/true"""
TRACKING = """default-server check
tcp-request connection track-sc0 src
stick-table type ip size 100k expire 1m store conn_rate(10s),http_req_rate(10s)"""
PEERS = "peers nodes\n" + "".join(f"peer n{one} {BACK}.{one}:7000\n" for one in NODES)
LOADS = {name: HTTP1[name] for name in ("keep-alive", "short", "site", "large", "tcp")} | {
    "tcp-short": Scenario("`mode tcp`, a new connection per request", TCP, headers=CLOSE),
}


def with_rule(scenario: Scenario, rule: str) -> Scenario:
    return replace(scenario, rules=f"{rule}\n{scenario.rules}")


def compare(deployments: dict[str, Deployment], stack: contextlib.ExitStack, settings: Settings) -> Results:
    scenario = deployments["lb"].scenario
    nodes = {name: start_nodes(stack, deployment) for name, deployment in deployments.items()}
    holders = {name: wait_for_holder(nodes[name], scenario.tls) for name in deployments}
    if deployments["lb"].protects_sessions() and scenario.headers == CLOSE:
        # Suspending the clients between short turns would make long sessions of all open ones, which lb then protects.
        results = throughput.long_turns(holders, scenario, settings)
    else:
        results = throughput.compare(holders, scenario, settings)
    for name, deployment in deployments.items():
        verify(deployment, nodes[name], holders[name])
    return results


def with_defaults(scenario: Scenario, stack: contextlib.ExitStack, settings: Settings) -> Results:
    deployments = {name: Deployment(program, scenario) for name, program in settings.programs().items()}
    if scenario is LOADS["large"]:
        deployments[SPLICING] = Deployment(HAPROXY, with_rule(scenario, "option splice-response"))
    return compare(deployments, stack, settings)


def with_session_failover(scenario: Scenario, stack: contextlib.ExitStack, settings: Settings) -> Results:
    ours = Deployment(settings.lb, with_rule(scenario, SESSION_FAILOVER))
    return compare({"lb": ours, "HAProxy": Deployment(HAPROXY, scenario)}, stack, settings)


def with_all_options(scenario: Scenario, stack: contextlib.ExitStack, settings: Settings) -> Results:
    ours = with_rule(scenario, f"{TRACKING} cluster")
    if scenario.rules == TCP:
        ours = with_rule(ours, SESSION_FAILOVER)
    theirs = replace(scenario, rules=f"{TRACKING} peers nodes\n{scenario.rules}\n{PEERS}")
    deployments = {"lb": Deployment(settings.lb, ours, CLUSTER_OPTIONS), "HAProxy": Deployment(HAPROXY, theirs, "use_vmac")}
    return compare(deployments, stack, settings)


def cut_power(node: Site) -> None:
    for device in "front", "back":
        node.proxy.run(f"ip link set {device} down")
    # A stopped process, unlike a killed one, spends none of the next holder's CPU time on closing its sockets.
    for pid in family(node.pid):
        os.kill(pid, signal.SIGSTOP)


def reconnect(program: Path) -> Figures:
    """Cuts the holder's power under a crowd of idle clients, which all reconnect as soon as the VIP responds again."""
    with contextlib.ExitStack() as stack:
        nodes = start_nodes(stack, Deployment(program, HTTP1["tls"]))
        holder = wait_for_holder(nodes)
        stack.enter_context(holder.client.entered())
        streams: list[socket.socket] = []
        stack.callback(clients.close_all, streams)
        # Only the number of the old connections matters, so they save the time of TLS handshakes.
        clients.run([clients.new_client(False, streams) for _ in range(CROWD)], 0.0002)
        begun = time.monotonic()
        cut_power(holder)
        successor = wait_for_holder([node for node in nodes if node is not holder], attempt_seconds=PROBE_INTERVAL)
        outage = time.monotonic() - begun
        before = successor.cpu_seconds()
        clients.close_all(streams)
        latencies = list(clients.run([clients.new_client(True, streams) for _ in range(CROWD)], 0, CROWD_TIMEOUT).values())
        return {
            SERVED: len(latencies),
            FAILED: CROWD - len(latencies),
            "outage, ms": outage * 1e3,
            P99: percentile(latencies, 99),
            CPU: (successor.cpu_seconds() - before) / len(latencies) * 1e6,
        }


def crowd(_stack: contextlib.ExitStack, settings: Settings) -> Results:
    return alternate(settings.programs(), reconnect, min(settings.rounds, MAX_CROWD_ROUNDS))


CASES = {
    f"{prefix}-{name}": Case(f"`{name}` through a VIP{remark}", functools.partial(measure, LOADS[name]), throughput.TURN_SECONDS)
    for prefix, remark, measure, names in (
        ("vip", "", with_defaults, LOADS),
        ("vip-failover", f", with `{SESSION_FAILOVER}`", with_session_failover, ("tcp", "tcp-short")),
        ("vip-all", ", with all cluster options", with_all_options, ("keep-alive", "short", "tcp", "tcp-short")),
    )
    for name in names
} | {"vip-crowd": Case(f"{CROWD:,} TLS clients reconnect after a failover", crowd)}
