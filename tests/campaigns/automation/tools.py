"""Runs the real fail2ban, certbot and Ansible against the nodes."""

import ast
import contextlib
import json
import os
import shutil
import subprocess
from collections import Counter
from pathlib import Path

from intent import CERTIFICATE, CHALLENGE_PORT, PORT
from lab import certificates
from lab.cluster import CLIENTS, TIMEOUT_SECONDS, VIP, WORK, Failure, Node, fetch
from lab.messages import HOST
from lab.processes import spawn
from lab.sockets import connect
from lab.waits import attempts, until, wait_until

SOURCES = Path(__file__).resolve().parent
JOURNAL = WORK / "hooks.journal"
# A store waits for up to two minutes for earlier ones.
TOOL_TIMEOUT_SECONDS = 300
ACME_PORT = 14000
PROGRAMS = ("fail2ban-server", "fail2ban-client", "certbot", "pebble", "dnsmasq", "ansible-playbook", "socat")


def prepare_hooks(nodes: list[Node]) -> None:
    """Lets the hooks on every node find `lb` and `repeat`."""
    directory = WORK / "bin"
    directory.mkdir()
    (directory / "lb").symlink_to(nodes[0].program)
    (directory / "repeat").symlink_to(SOURCES / "repeat")
    JOURNAL.touch()
    for node in nodes:
        node.environment |= {
            "PATH": f"{directory}:{os.environ['PATH']}",
            "HOOK_LOG": str(WORK / f"{node.name}-hooks.log"),
            "HOOK_JOURNAL": str(JOURNAL),
        }


def journal() -> Counter[str]:
    """Counts the lines that `repeat` has written."""
    return Counter(JOURNAL.read_text().splitlines())


def wait_for_hook(label: str, before: Counter[str]) -> None:
    if not until(lambda: {f"done {label}", f"failed {label}"} & set(journal() - before), TOOL_TIMEOUT_SECONDS, interval=0.2):
        raise Failure(f"the hook for '{label}' does not end")
    if f"failed {label}" in journal():
        raise Failure(f"the hook for '{label}' keeps failing")


class Fail2ban:
    """A server on each node, which reads that node's log."""

    def __init__(self, nodes: list[Node]) -> None:
        self.nodes = nodes
        for node in nodes:
            jails = shutil.copytree(SOURCES / "fail2ban", WORK / f"{node.name}-fail2ban") / "jail.conf"
            jails.write_text(jails.read_text().replace("LOG_PATH", str(node.traffic_log)))
            node.spawn("fail2ban-server", "-f", *self.options(node), "start", log=WORK / f"{node.name}-fail2ban.log")
        for node in nodes:
            wait_until(lambda: "Server ready" in (WORK / f"{node.name}-fail2ban.log").read_text(), "fail2ban", interval=0.1)

    def options(self, node: Node) -> list[str]:
        directory = WORK / f"{node.name}-fail2ban"
        return ["-c", str(directory), "-s", str(directory / "server.sock"), "-p", str(directory / "server.pid")]

    def client(self, node: Node, *words: str) -> str:
        return subprocess.run(["fail2ban-client", *self.options(node), *words], capture_output=True, text=True, check=True).stdout

    def ban(self, jail: str, address: str) -> Node:
        """Fails to log in until a holder has logged that, and returns the node whose fail2ban has banned the address."""
        def offences() -> Counter[Node]:
            return Counter({node: node.traffic_log.read_text().count(f"offence /login/{jail} {address}\n") for node in self.nodes})

        hooks = journal()
        before = offences()
        for _ in attempts(TIMEOUT_SECONDS, interval=0.2, backoff=0):
            with contextlib.suppress(OSError):
                fetch((VIP, PORT), [f"/login/{jail}"], address, timeout=3)
            if logged := until(lambda: offences() - before, 2, interval=0.1):
                wait_for_hook(f"ban {address}", hooks)
                return next(iter(logged))
        raise Failure(f"no node logs the offence of {address}")

    def unban(self, jail: str, address: str, node: Node) -> None:
        hooks = journal()
        self.client(node, "set", jail, "unbanip", address)
        wait_for_hook(f"unban {address}", hooks)

    def bans(self) -> dict[str, str]:
        """Returns the jail of each address that a node's server lists as banned."""
        jails = [jail for node in self.nodes for jail in ast.literal_eval(self.client(node, "banned"))]
        return {address: name for jail in jails for name, addresses in jail.items() for address in addresses}


class Certbot:
    """Runs on one node. pebble validates its challenges through the VIP."""

    def __init__(self, node: Node, first_certificate: str) -> None:
        self.node = node
        self.certificate = first_certificate
        self.directory = WORK / "certbot"
        self.directory.mkdir()
        pem = self.directory / "pebble.pem"
        pem.write_text(certificates.self_signed("/CN=pebble.test", extension=f"subjectAltName=IP:{CLIENTS}"))
        settings = {"listenAddress": f"{CLIENTS}:{ACME_PORT}", "certificate": str(pem), "privateKey": str(pem), "httpPort": PORT}
        (self.directory / "pebble.json").write_text(json.dumps({"pebble": settings}))

        records = ["--no-resolv", "--no-hosts", "--local=/test/", f"--host-record={HOST},{VIP}"]
        spawn(["dnsmasq", "--no-daemon", "--conf-file=/dev/null", *records], WORK / "dnsmasq.log")
        environment = {"PATH": os.environ["PATH"], "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"}
        spawn(["pebble", "-config", self.directory / "pebble.json", "-dnsserver", f"{CLIENTS}:53"], WORK / "pebble.log", env=environment)
        wait_until(lambda: connect((CLIENTS, ACME_PORT), 5), "pebble", interval=0.1, ignoring=(OSError,)).close()

    def renew(self) -> None:
        """Repeats an order whose validation a failover has interrupted."""
        hook = f'lb cluster store {CERTIFICATE} "$RENEWED_LINEAGE/fullchain.pem" "$RENEWED_LINEAGE/privkey.pem"'
        words = [
            "env", f"REQUESTS_CA_BUNDLE={self.directory / 'pebble.pem'}",
            "certbot", "certonly", "--non-interactive", "--agree-tos", "--register-unsafely-without-email", "--force-renewal",
            "--server", f"https://{CLIENTS}:{ACME_PORT}/dir", "--standalone", "--http-01-port", str(CHALLENGE_PORT), "-d", HOST,
            *(f"--{name}-dir={self.directory / name}" for name in ("config", "work", "logs")),
            "--deploy-hook", f"repeat renew '{hook}'",
        ]
        hooks = journal()
        if not until(lambda: not self.node.spawn(*words, log=WORK / "certbot.log").wait(TOOL_TIMEOUT_SECONDS), 2 * TIMEOUT_SECONDS, interval=2):
            raise Failure("certbot gets no certificate")
        wait_for_hook("renew", hooks)
        self.certificate = (self.directory / "config/live" / HOST / "fullchain.pem").read_text()


class Ansible:
    def __init__(self, nodes: list[Node]) -> None:
        self.directory = WORK / "ansible"
        (self.directory / "source").mkdir(parents=True)
        hosts = {node.name: {"directory": str(node.directory)} for node in nodes}
        variables = {"source": str(self.directory / "source"), "ansible_python_interpreter": "/usr/bin/python3"}
        (self.directory / "inventory.json").write_text(json.dumps({"all": {"hosts": hosts, "vars": variables}}))

    def deploy(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            (self.directory / "source" / name).write_text(text)
        environment = {
            "PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", "ANSIBLE_PIPELINING": "1", "ANSIBLE_HOME": str(self.directory),
            "ANSIBLE_REMOTE_TMP": str(self.directory / "remote"),
        }
        words: list[str | Path] = ["ansible-playbook", "-i", "inventory.json", SOURCES / "ansible/site.yml"]
        if spawn(words, WORK / "ansible.log", cwd=self.directory, env=environment).wait(TOOL_TIMEOUT_SECONDS):
            raise Failure("the playbook fails")
