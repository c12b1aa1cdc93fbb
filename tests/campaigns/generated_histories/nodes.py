"""Starts, queries and stops the proxies of one play."""
import base64
import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

import config
import network
import pki
from config import Kind
from lab import namespaces, processes
from lab.proxy import command
from lab.waits import until
from part import Part
from scenario import ANYCAST, Scenario

WORK = Path("/run/immortal")
DRAIN_SECONDS = 3.5  # the time that the operator grants a node that stops
# The beginnings of the problem codes that the parts and the scenario cause, and for which the operator does not wait.
EXPECTED_PROBLEMS = ("frontend-", "backend-", "server", "table-full", "certificate-expiry", "peer-down", "node-slow", "versions-differ")


class PlayError(Exception):
    """A failure after which a play cannot continue, such as a cluster without a holder."""


@dataclass(frozen=True)
class Outage:
    """A moment at which a node died or fell silent."""

    time: float
    node: str
    vips: tuple[str, ...]  # those that the node held
    is_death: bool


class Nodes:
    def __init__(self, kind: Kind, scenario: Scenario) -> None:
        self.kind = kind
        self.scenario = scenario
        self.names = ["n1"] if kind is Kind.SINGLE else scenario.nodes
        self.network = network.Network(scenario, self.names)
        self.proxies: dict[str, subprocess.Popen[bytes]] = {}
        self.keepalived: dict[str, subprocess.Popen[bytes]] = {}
        self.away: set[str] = set()  # the nodes to which the operator sends no commands
        self.outages: list[Outage] = []

    def set_up(self, program: str, parts: list[Part]) -> None:
        addresses = {*self.scenario.vips, *self.scenario.addresses}
        for node in self.names:
            (WORK / node).mkdir(parents=True)
            files = config.files(self.kind, self.scenario, parts)
            files |= {"node.cfg": config.node_file(0), "keepalived.conf": config.keepalived_file(self.scenario, node)}
            for name, text in files.items():
                content = pki.expand(text).encode()
                (WORK / node / name).write_bytes(base64.b64decode(content) if name.endswith(".ocsp") else content)
                (WORK / node / name).chmod(0o600)

            if self.kind is Kind.SINGLE:
                namespaces.shell(node, *(f"ip addr add {address}/32 dev eth0" for address in addresses))
            elif self.kind is Kind.KEEPALIVED:
                namespaces.shell(node, "echo 1 > /proc/sys/net/ipv4/ip_nonlocal_bind", f"ip addr add {ANYCAST}/32 dev lo")
            self.install(node, program)
            self.start(node)

    def install(self, node: str, program: str) -> None:
        """Replaces the node's binary, as a package does."""
        link = WORK / node / "proxy"
        link.unlink(missing_ok=True)
        link.symlink_to(program)

    def spawn(self, node: str, *words: str) -> subprocess.Popen[bytes]:
        environment = {"PATH": os.environ["PATH"], "NODE": node}
        line = namespaces.command_on(node, *words)
        return processes.spawn(line, WORK / node / "log", cwd=WORK / node, env=environment)

    def log_tail(self, node: str) -> str:
        return (WORK / node / "log").read_text(errors="replace")[-600:]

    def start(self, node: str) -> None:
        proxy = self.spawn(node, str(WORK / node / "proxy"), "-W", "-db", "-L", node, "-f", "haproxy.cfg", "-f", "node.cfg")
        self.proxies[node] = proxy
        if not until(lambda: self.worker(node) or proxy.poll() is not None, 30) or proxy.poll() is not None:
            raise PlayError(f"{node} does not start: {self.log_tail(node)}")
        self.start_keepalived(node)
        self.away.discard(node)

    def stop(self, node: str) -> None:
        proxy = self.proxies[node]
        self.away.add(node)
        self.stop_keepalived(node)
        proxy.send_signal(signal.SIGTERM if self.kind is Kind.CLUSTER else signal.SIGUSR1)
        if not until(lambda: proxy.poll() is not None, DRAIN_SECONDS):
            self.outages.append(Outage(time.monotonic(), node, (), is_death=True))
            proxy.terminate()
        proxy.wait(40)

    def start_keepalived(self, node: str) -> None:
        if self.kind is Kind.KEEPALIVED:
            file, pid, vrrp_pid = (WORK / node / name for name in ("keepalived.conf", "keepalived.pid", "vrrp.pid"))
            pid.unlink(missing_ok=True)
            vrrp_pid.unlink(missing_ok=True)
            self.keepalived[node] = self.spawn(node, "keepalived", "-nlP", "-f", str(file), "-p", str(pid), "-r", str(vrrp_pid))

    def stop_keepalived(self, node: str) -> None:
        if process := self.keepalived.pop(node, None):
            process.terminate()
            process.wait()

    def command(self, node: str, line: str) -> str | None:
        """Returns the runtime API's response, or None if the node gives none."""
        with contextlib.suppress(OSError):
            return command(WORK / node / "admin.sock", line, timeout=5) or None
        return None

    def operate(self, node: str, subcommand: str, *arguments: str) -> None:
        """Runs `lb cluster SUBCOMMAND` as root, and repeats it if an election or a node's start is in the way."""
        def succeeds() -> bool:
            code = self.spawn(node, str(WORK / node / "proxy"), "cluster", subcommand, "-f", "haproxy.cfg", *arguments).wait(180)
            # 3 is a move that has reset connections, which the clients' records judge.
            return code in (0, 3)

        if self.kind is Kind.CLUSTER and not until(succeeds, 5, interval=1):
            raise PlayError(f"'lb cluster {subcommand}' fails: {self.log_tail(node)}")

    def worker(self, node: str) -> int | None:
        found = re.search(r"^Pid: (\d+)", self.command(node, "show info") or "", re.MULTILINE)
        return int(found[1]) if found else None

    def holder(self, vip: str | None = None) -> str:
        """Returns the node that serves a VIP, by default the first one."""
        address = vip or self.scenario.vips[0], config.HOLDER_PORT

        def query() -> str | None:
            with contextlib.suppress(OSError), socket.create_connection(address, 0.3) as connection:
                connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
                if found := re.search(rb"x-process: (n\d)", connection.recv(999)):
                    return found[1].decode()
            return None

        if not (node := until(query, 20)):
            raise PlayError(f"no node serves {address[0]}")
        return node

    def announcers(self) -> list[str]:
        """Returns the nodes to which a router with BFD would send the anycast address's traffic."""
        reachable = [node for node in self.names if node not in self.network.cut_nodes]
        if self.kind is Kind.CLUSTER:
            return [node for node in reachable if network.has_address(node, "lb-route0")]
        return [node for node in reachable if self.kind is Kind.SINGLE or node in self.keepalived]

    def wait_until_whole(self) -> None:
        """Waits, as a careful operator does before the next change, until no node reports a problem of the cluster."""
        def is_whole(node: str) -> bool:
            status = self.command(node, "show cluster status json") or ""
            return status.startswith("{") and all(problem["code"].startswith(EXPECTED_PROBLEMS) for problem in json.loads(status)["problems"])

        if self.kind is Kind.CLUSTER and not until(lambda: all(map(is_whole, self.names)), 45, interval=0.25):
            raise PlayError(f"the cluster does not become whole: {self.command('n1', 'show cluster status')}")
        if self.kind is Kind.KEEPALIVED:
            time.sleep(4)
        if self.scenario.layout == "anycast" and not until(lambda: self.announcers() == self.names, 45):
            raise PlayError(f"only {self.announcers()} announce the anycast address")
        for vip in self.scenario.vips:
            self.holder(vip)
