"""Writes the configuration of one proxy, of an lb cluster, or of HAProxys with keepalived and peers.

A cluster gets HAProxy's file and a `cluster` section.
"""
from enum import Enum
from pathlib import Path

from part import OK, Part
from scenario import ANYCAST, CLIENTS, SERVERS, Scenario

CLUSTER_PORT = 7000
PEERS_PORT = 10000
HOLDER_PORT = 80
LOAD_PORT = 81

# With several threads, even HAProxy may count another request of a burst between a rule's `track-sc` and its comparison.
COMMON = f"""\
global
    nbthread 1
    maxconn 2000
    stats socket unix@admin.sock level admin
defaults
    mode http
    timeout connect 2s
    timeout client 1h
    timeout server 1h
    timeout queue 1m
    timeout check 5s
cache pages
    total-max-size 4
    max-age 3600
resolvers dns
    nameserver only {SERVERS}:53
    timeout resolve 300ms
    timeout retry 300ms
"""
SIGNATURE = 'http-after-response set-header x-process "${NODE}/%[pid]"'


class Kind(Enum):
    SINGLE = "single"
    CLUSTER = "cluster"
    KEEPALIVED = "keepalived"


def node_address(node: str) -> str:
    return f"10.80.0.{node[1:]}"


def files(kind: Kind, scenario: Scenario, parts: list[Part]) -> dict[str, str]:
    """Returns the files that all nodes have in common, by name."""
    contents = {
        "haproxy.cfg": main_file(kind, scenario, parts),
        "secret": "0123456789abcdef" * 2,
        "tickets": "PKI(ticket_key 0)\n" * 3,
        "quic.pem": "PKI(certificate site.test 0)",
        "writes.lua": Path(__file__).with_name("writes.lua").read_text(),
    }
    for part in parts:
        contents.update(part.files)
    return contents


def section(title: str, lines: list[str]) -> str:
    return title + "\n" + "".join(f"    {line}\n" for line in lines)


def main_file(kind: Kind, scenario: Scenario, parts: list[Part]) -> str:
    text = section("global", sorted({line for part in parts for line in part.global_lines})) + COMMON
    if kind is Kind.CLUSTER:
        text += cluster_section(scenario)
    if kind is Kind.KEEPALIVED or any(part.peers == "edge" for part in parts):
        text += section("peers edge", [f"peer {node} {node_address(node)}:{PEERS_PORT}" for node in scenario.nodes])
    if kind is not Kind.KEEPALIVED and any(part.peers == "own" for part in parts):
        text += section("peers own", [f'peer "$HAPROXY_LOCALPEER" 127.0.0.1:{PEERS_PORT}'])

    text += section("frontend holder", [*(f"bind {vip}:{HOLDER_PORT}" for vip in scenario.vips), SIGNATURE, OK])
    if scenario.has_load:
        lines = [f"bind {address}:{LOAD_PORT}" for address in scenario.addresses]
        lines.append(f"stick-table type string size 10k expire 10s store http_req_rate(10s) {sharing(kind, None)}")
        text += section("frontend load", [*lines, "http-request track-sc0 path", OK])
    return text + "".join(part_section(kind, part) for part in parts)


def cluster_section(scenario: Scenario) -> str:
    lines = [f"node {node} {node_address(node)}:{CLUSTER_PORT}" for node in scenario.nodes]
    lines += [f"virtual-ip {vip} interface eth0" for vip in scenario.vips]
    lines += {
        "pair": ["pair on", f"tie-breaker {CLIENTS}"],
        "spread": ["spread on", "preempt-delay 1s"],
        "anycast": [f"virtual-ip {ANYCAST} anycast"],
    }.get(scenario.layout, [])
    return section("cluster edge", [*lines, "data-dir data", "secret-file secret"])


def sharing(kind: Kind, peers: str | None) -> str:
    """Returns the end of a `stick-table` line."""
    if kind is Kind.KEEPALIVED:
        return "peers edge"
    return f"peers {peers}" if peers else ""


def part_section(kind: Kind, part: Part) -> str:
    lines = [f"bind {address}:{part.port}{part.bind_options}" for address in part.scenario.addresses]
    if part.has_http3:
        lines += [f"bind quic4@{address}:{part.port} ssl crt quic.pem alpn h3" for address in part.scenario.addresses]
    if "mode tcp" not in part.lines:
        lines.append(SIGNATURE)

    text = section(f"listen {part.name}", lines + part.lines)
    text = text.replace("SHARED", sharing(kind, part.peers))
    return text.replace("TICKETS", "tls-ticket-keys tickets" if kind is Kind.KEEPALIVED else "")


def node_file(new_workers: int) -> str:
    """Returns a node's own file. lb needs a new worker to apply a change of `stats timeout`."""
    return section("global", [f"stats timeout {30 + new_workers}s"])


def keepalived_file(scenario: Scenario, node: str) -> str:
    text = ""
    for index, vip in enumerate(scenario.vips):
        is_preferred = scenario.layout == "spread" and node == scenario.nodes[index]
        lines = ["interface eth0", f"virtual_router_id {51 + index}", "priority 150" if is_preferred else "nopreempt"]
        text += section(f"vrrp_instance edge{index} {{", [*lines, "garp_master_refresh 1", "virtual_ipaddress {", vip, "}", "}"])
    return text
