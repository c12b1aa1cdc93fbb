"""Builds machines as network namespaces on a bridge: the nodes, `clients`, `servers` and `switch`.

The caller runs in PID and mount namespaces of its own, so everything here disappears when it exits.
"""
import fcntl
import socket
import struct
import subprocess
import sys
from pathlib import Path

from config import CLUSTER_PORT, PEERS_PORT, node_address
from lab.namespaces import build_lan, command_on, shell, visiting
from scenario import ANYCAST, CLIENTS, MACHINES, SERVERS, Scenario

SIOCGIFADDR = 0x8915
BGP_PORT = 179
NODE_SUBNET = "10.80.0.0/29"


def has_address(node: str, device: str) -> bool:
    with visiting(node), socket.socket() as probe:
        try:
            return bool(fcntl.ioctl(probe, SIOCGIFADDR, struct.pack("40s", device.encode())))
        except OSError:
            return False


def route_mark(node: str) -> int:
    """Returns the socket mark that routes a client's connection to the anycast address through a node."""
    return int(node[1:])


class RoutingDaemon:
    """The sockets by which lb recognises a BGP session. Both ends are on the node, because they carry nothing."""

    def __init__(self, node: str) -> None:
        self.node = node
        self.session: list[socket.socket] = []
        with visiting(node):
            self.listener = socket.create_server(("127.0.0.1", BGP_PORT))
        self.connect()

    def connect(self) -> None:
        with visiting(self.node):
            self.session = [socket.create_connection(("127.0.0.1", BGP_PORT)), self.listener.accept()[0]]

    def disconnect(self) -> None:
        for end in self.session:
            end.close()


class Network:
    def __init__(self, scenario: Scenario, nodes: list[str]) -> None:
        self.cut_nodes: set[str] = set()
        self.is_impaired = len(nodes) > 1 and bool(scenario.delay or scenario.loss)

        addresses = {"clients": CLIENTS, "servers": SERVERS} | {node: node_address(node) for node in nodes}
        build_lan(addresses, "clients", "10.81.0.0/16")
        shell("servers", *(f"ip addr add {address}/24 dev eth0" for address in MACHINES.values()))

        self.daemons: dict[str, RoutingDaemon] = {}
        if scenario.layout == "anycast":
            self._route_anycast(nodes)
            self.daemons = {node: RoutingDaemon(node) for node in nodes}
        if self.is_impaired:
            self._impair(scenario, nodes)
        if scenario.is_slow:
            for node in nodes:
                self._limit_bandwidth(node)

    def _limit_bandwidth(self, node: str) -> None:
        """Limits what a node receives from the other nodes. Packets that match no filter bypass HTB."""
        shell("switch", f"tc qdisc add dev {node} root handle 1: htb",
              f"tc class add dev {node} parent 1: classid 1:1 htb rate 10mbit quantum 1514",
              f"tc qdisc add dev {node} parent 1:1 tbf rate 10mbit burst 32k latency 40ms",
              f"tc filter add dev {node} parent 1: protocol ip u32 match ip src {NODE_SUBNET} flowid 1:1")

    def _route_anycast(self, nodes: list[str]) -> None:
        lines = [f"ip route add {ANYCAST} via {node_address(nodes[0])}"]
        for node in nodes:
            mark = route_mark(node)
            lines += [f"ip rule add fwmark {mark} table {mark}", f"ip route add {ANYCAST} via {node_address(node)} table {mark}"]
        shell("clients", *lines)

    def _impair(self, scenario: Scenario, nodes: list[str]) -> None:
        """Drops and delays the packets of the cluster and of `peers`. Clients and servers keep a perfect network."""
        actions = ["iifname @cut drop"]
        if scenario.loss:
            actions.append(f"numgen random mod 100 < {scenario.loss} drop")
        if scenario.delay:
            actions.append("fwd to line")
            shell("switch", "ip tuntap add line mode tap", "ip link set line master br0 up",
                  "ip link set line type bridge_slave learning off flood off mcast_flood off")
            program = str(Path(__file__).with_name("delay_line.py"))
            subprocess.Popen(command_on("switch", sys.executable, program, "line", str(scenario.delay)), stdout=subprocess.DEVNULL)

        ports = f"{{ {CLUSTER_PORT}, {PEERS_PORT} }}"
        between_nodes = f"ip daddr {{ {', '.join(map(node_address, nodes))} }} ip saddr {NODE_SUBNET} meta l4proto {{ tcp, udp }}"
        shell("switch", f"""nft 'table netdev wire {{
            set cut {{ type ifname; }}
            chain impair {{ {"; ".join(actions)}; }}
            chain ingress {{
                type filter hook ingress devices = {{ {", ".join(nodes)} }} priority 0
                {between_nodes} th dport {ports} goto impair
                {between_nodes} th sport {ports} goto impair
            }}
        }}'""")

    def cut(self, node: str) -> None:
        """Disconnects a node without taking its carrier. BFD ends its BGP session, on the router and on the node."""
        self.cut_nodes.add(node)
        if daemon := self.daemons.get(node):
            daemon.disconnect()
        shell("switch", f"ip link set {node} nomaster", f"nft add element netdev wire cut {{ {node} }}" * self.is_impaired)

    def reconnect(self, node: str) -> None:
        shell("switch", "nft flush set netdev wire cut" * self.is_impaired, f"ip link set {node} master br0")
        if daemon := self.daemons.get(node):
            daemon.connect()
        self.cut_nodes.discard(node)
