"""Lets fail2ban, certbot and Ansible change a cluster together, through failovers, and compares every node with their intent."""

import argparse
import functools
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

import tools
from intent import BAN_RESPONSES, CERTIFICATE, SERVERS, Intent, Site
from lab import certificates, namespaces
from lab.cluster import Cluster, Failure, Node, wait
from lab.messages import HOST
from lab.processes import executable
from lab.waits import background

# A round's changes run at the same time, with one failover.
ROUND_CHANGES = 10
CHANGE_WEIGHTS = {"ban": 5, "unban": 3, "renewal": 1, "playbook": 1.5}
FAILOVERS = ("crash", "stop", "cut", "step-down")
# The seconds over which a round's changes start, and for which its node is away at most.
SPREAD_SECONDS = 10
MAX_OUTAGE_SECONDS = 6

Task = Callable[[], None]


class Campaign:
    def __init__(self, options: argparse.Namespace, cluster: Cluster) -> None:
        self.options = options
        self.cluster = cluster
        self.random = random.Random(options.seed)
        self.site = Site()
        self.previous_site = self.site
        self.offenders: list[str] = []
        # The jail of each banned address, and the node whose fail2ban has banned it.
        self.jails: dict[str, str] = {}
        self.banning_nodes: dict[str, Node] = {}

        certificate = certificates.self_signed(f"/CN={HOST}", extension=f"subjectAltName=DNS:{HOST}")
        tools.prepare_hooks(cluster.nodes)
        for node in cluster.nodes:
            node.write(self.site.files(cluster.sections()) | {"banned.lst": "", CERTIFICATE: certificate})
        cluster.start(*cluster.nodes)
        self.fail2ban = tools.Fail2ban(cluster.nodes)
        self.certbot = tools.Certbot(cluster.nodes[0], certificate)
        self.ansible = tools.Ansible(cluster.nodes)
        self.compare()

    def play_round(self, size: int) -> str:
        """Returns a summary. certbot and Ansible each make one change at a time, and an address changes at most once."""
        queues: dict[str, list[Task]] = {"renewal": [], "playbook": []}
        counts: Counter[str] = Counter()
        while counts.total() < size:
            kind = self.random.choices(list(CHANGE_WEIGHTS), list(CHANGE_WEIGHTS.values()))[0]
            idle = [address for address in self.offenders if address not in queues]
            if kind == "renewal":
                queues[kind].append(self.certbot.renew)
            elif kind == "playbook":
                queues[kind].append(self.draw_playbook())
            elif kind == "ban":
                address = self.draw_offender([address for address in idle if address not in self.jails])
                self.jails[address] = self.random.choice(self.options.jails)
                queues[address] = [functools.partial(self.ban, self.jails[address], address)]
            elif banned := [address for address in idle if address in self.jails]:
                address = self.random.choice(banned)
                queues[address] = [functools.partial(self.fail2ban.unban, self.jails.pop(address), address, self.banning_nodes[address])]
            else:
                continue
            counts[kind] += 1

        failover = self.random.choice(FAILOVERS)
        queues["failover"] = [functools.partial(self.fail_over, failover, self.random.uniform(2, MAX_OUTAGE_SECONDS))]
        for future in [background(run_after, self.random.uniform(0, SPREAD_SECONDS), queue) for queue in queues.values()]:
            future.result()
        return ", ".join([*(f"{count} {kind}" for kind, count in sorted(counts.items())), failover])

    def draw_offender(self, pardoned: list[str]) -> str:
        if pardoned and self.random.random() < 0.5:
            return self.random.choice(pardoned)
        network, host = divmod(len(self.offenders), 250)
        self.offenders.append(f"10.81.{network}.{host + 1}")
        return self.offenders[-1]

    def draw_playbook(self) -> Task:
        is_revert = self.previous_site != self.site and self.random.random() < 0.3
        self.previous_site, self.site = self.site, self.previous_site if is_revert else self.site.changed(self.random)
        return functools.partial(self.ansible.deploy, self.site.files(self.cluster.sections()))

    def ban(self, jail: str, address: str) -> None:
        self.banning_nodes[address] = self.fail2ban.ban(jail, address)

    def fail_over(self, kind: str, seconds: float) -> None:
        """Only lb stops on a node. Its fail2ban and its hooks keep running."""
        node = self.cluster.holder()
        node.note(f"failover: {kind}")
        if kind == "step-down":
            node.run("cluster", "step-down")
        elif kind == "cut":
            namespaces.shell("switch", f"ip link set {node.name} nomaster")
            time.sleep(seconds)
            namespaces.shell("switch", f"ip link set {node.name} master br0")
        else:
            self.cluster.stop(node, number=signal.SIGKILL if kind == "crash" else signal.SIGTERM)
            time.sleep(seconds)
            self.cluster.start(node)

    def restart_all(self) -> str:
        self.cluster.stop(*self.cluster.nodes)
        self.cluster.start(*self.cluster.nodes)
        return "a restart of all nodes"

    def compare(self) -> None:
        bans = self.fail2ban.bans()
        if bans != self.jails:
            raise Failure(f"fail2ban itself deviates from the campaign's plan in {set(bans.items()) ^ set(self.jails.items())}")
        intent = Intent(self.site, self.site.files(self.cluster.sections()), bans, self.offenders, self.certbot.certificate)

        def check() -> None:
            if found := [line for node in self.cluster.nodes for line in intent.compare(node)]:
                raise Failure("\n    ".join(found))

        self.cluster.settle()
        wait(check, self.options.timeout)


def run_after(seconds: float, tasks: list[Task]) -> None:
    if tasks:
        time.sleep(seconds)
    for task in tasks:
        task()


def play(options: argparse.Namespace) -> int:
    """Stops at the first difference, because the later rounds would repeat it."""
    cluster = Cluster(options.program, 3, SERVERS)
    sizes = [min(ROUND_CHANGES, options.changes - done) for done in range(0, options.changes, ROUND_CHANGES)]
    agreeing = 0
    label = "the start"
    is_complete = False
    try:
        campaign = Campaign(options, cluster)
        for number, size in enumerate([*sizes, 0], 1):
            started = time.monotonic()
            label = f"round {number}"
            for node in cluster.nodes:
                node.note(label)
            label += f" ({campaign.play_round(size) if size else campaign.restart_all()})"
            campaign.compare()
            agreeing += size
            print(f"{label} agrees ({time.monotonic() - started:.0f} s)", flush=True)
        is_complete = True
    except (Failure, OSError, subprocess.SubprocessError) as error:
        print(f"{label} differs:\n    {error}")
        keep = options.keep or Path(tempfile.mkdtemp(prefix="lb-automation."))
        cluster.keep(keep / f"seed-{options.seed}")
        print(f"The logs are in {keep}")

    repeated = sum(count for line, count in tools.journal().items() if line.startswith("repeated"))
    print(f"Hooks were repeated {repeated} times.")
    print(f"{agreeing} of {options.changes} changes agree" + ", but the run has failed" * (agreeing == options.changes and not is_complete))
    return 0 if is_complete else 1


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("program", type=executable, help="the path of lb")
    add("--changes", type=int, default=200, help="the number of bans, unbans, renewals and runs of the playbook")
    add("--seed", type=int, default=0, help="selects the changes and failovers, but not their exact timing")
    add("--jails", nargs="+", choices=BAN_RESPONSES, default=list(BAN_RESPONSES), help="whether bans are stored, or only commands")
    add("--timeout", type=float, default=15, help="seconds for which a difference must last")
    add("--keep", type=Path, metavar="DIRECTORY", help="where the logs go after a failure; the default is a new directory")
    add("--contained", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if missing := [name for name in tools.PROGRAMS if not shutil.which(name)]:
        parser.error(f"cannot find {', '.join(missing)}; run 'apt-get install fail2ban certbot pebble dnsmasq-base ansible-core socat'")
    return options


def main() -> int:
    options = parse_options()
    if options.contained:
        return play(options)
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    return subprocess.run(namespaces.contained(sys.executable, "-B", *sys.argv, "--contained"), stdin=subprocess.DEVNULL).returncode
