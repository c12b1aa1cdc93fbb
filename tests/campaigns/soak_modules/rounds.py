"""The operations and faults of one round.

A restart hides a leak, so the nodes have different roles: lb1 keeps its worker throughout and carries most of the
traffic, lb2 keeps its master but gets new workers, and lb3 crashes.
"""

import contextlib
import re
import time
from collections import Counter
from pathlib import Path

from cluster import HOST, Failure, Node, expect, run, wait_for
from connections import Http1
from counterparts import geoip_database, token_with_new_key
from probes import certificate, current
from traffic import CONNECTION_LIFETIME, Traffic, log

# Enough replicated commands for a Raft snapshot every ten rounds.
COMMANDS_PER_ROUND = 100
KEPT_VERSIONS = 20
# Seconds of undisturbed traffic after an operation.
PAUSE = 2


def served(header: str) -> str:
    with contextlib.closing(Http1()) as client:
        return client.request("/plain/").headers[header]


def is_healthy(status: str) -> bool:
    """Returns whether `show cluster status` reports no problem, apart from the server that is broken on purpose."""
    verdict, _, problems = status.partition("\nNODE ")[0].partition("\n")
    if verdict == "Cluster soak: WARNING":
        causes = [line for line in problems.split("\n") if line.startswith("  - ")]
        return all(line.startswith("  - Server outlier/broken ") for line in causes)
    return verdict == "Cluster soak: OK"


class Rounds:
    def __init__(self) -> None:
        self.nodes = [Node(number) for number in (1, 2, 3)]
        self.survivor, self.upgraded, self.victim = self.nodes
        self.number = 0
        self.events: Counter[str] = Counter()
        self.databases = [(country, geoip_database(country)) for country in ("DE", "FR")]
        self.change_inputs()
        for node in self.nodes:
            node.start()
        self.settle()
        wait_for("the first certificate", certificate)
        self.move_to(self.survivor)
        self.first_worker = self.survivor.worker()

    def warm_up(self) -> None:
        """Fills the history of pushes and the Raft log, which grow up to their limits."""
        for _ in range(KEPT_VERSIONS):
            self.replicate_commands()
            self.push(self.survivor)

    def play(self, traffic: Traffic) -> None:
        self.number += 1
        log(f"round {self.number}")
        self.change_inputs()
        self.renew_certificate()
        self.replicate_commands()
        for node in self.nodes:
            self.record("reload in place", node)
            node.reload(new_worker=False)
        self.push(self.nodes[self.number % 3])

        self.move_to(self.upgraded)
        time.sleep(CONNECTION_LIFETIME / 2)
        self.record("reload with a new worker", self.upgraded)
        self.upgraded.reload(new_worker=True)
        self.settle()

        self.crash(traffic, is_holder=self.number % 3 != 0, is_machine=self.number % 2 == 0)
        self.move_to(self.survivor)
        expect(self.survivor.worker(), self.first_worker)

    def record(self, event: str, node: Node) -> None:
        self.events[event] += 1
        log(f"{event}: {node.name}")

    def settle(self) -> None:
        try:
            wait_for("a healthy cluster", lambda: is_healthy(self.survivor.command("show cluster status")))
        except Failure as failure:
            raise Failure(f"{failure}:\n{self.survivor.command('show cluster status')}") from failure
        time.sleep(PAUSE)

    def change_inputs(self) -> None:
        current.token = token_with_new_key()
        current.server = f"web{self.number}"
        current.country, database = self.databases[self.number % 2]
        for node in self.nodes:
            node.replace_file("discovered.txt", f"{current.server} {HOST}:8000\n".encode())
            node.replace_file("countries.mmdb", database)

    def renew_certificate(self) -> None:
        self.record("certificate renewal", self.survivor)
        current.old_certificate = certificate()
        self.survivor.command("acme renew site.pem")

    def replicate_commands(self) -> None:
        for index in range(COMMANDS_PER_ROUND):
            self.events["replicated command"] += 1
            value = str(self.events["replicated command"])
            expect(self.nodes[index % 3].command(f"set map settings.map key {value}"), "")
        wait_for("the replicated value", lambda: served("x-setting") == value)

    def push(self, node: Node) -> None:
        self.record("push", node)
        installed, revision = node.directory / "haproxy.cfg", str(self.events["push"])
        Path("pushed.cfg").write_text(re.sub(r"x-revision \d+", f"x-revision {revision}", installed.read_text()))
        run("env", f"LB_CONFIG={installed}", "./lb-a", "cluster", "push", "--watch", 1, "pushed.cfg")
        expect(served("x-revision"), revision)

    def move_to(self, target: Node) -> None:
        holder = served("x-node")
        if holder == target.name:
            return
        self.record("planned move", target)
        (bystander,) = {node.name for node in self.nodes} - {holder, target.name}
        for name in (bystander, holder):
            target.command(f"cluster maintenance on {name}")
        wait_for(
            f"{target.name} to hold the VIP", lambda: target.field("show cluster", "holder").startswith(target.name)
        )
        for name in (bystander, holder):
            target.command(f"cluster maintenance off {name}")
        self.settle()
        expect(served("x-node"), target.name)

    def crash(self, traffic: Traffic, is_holder: bool, is_machine: bool) -> None:
        self.move_to(self.victim if is_holder else self.survivor)
        if is_holder:
            traffic.crashes.append(time.monotonic())
        else:
            # A standby's crash excuses no failure, so its draining connections must have ended.
            time.sleep(CONNECTION_LIFETIME)
        self.record(
            f"crash of a {'holder' if is_holder else 'standby'}'s {'machine' if is_machine else 'worker'}", self.victim
        )
        if is_machine:
            self.victim.crash_machine()
        else:
            self.victim.crash_worker()
        time.sleep(PAUSE)
        self.victim.start()
        self.settle()
