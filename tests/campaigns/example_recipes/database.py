"""The scenario that the database recipes share: a client keeps writing while the VIP and the primary move."""
import contextlib
import itertools
import subprocess
import sys
import threading

import cluster
import monitoring
from machines import RECIPES, LabTest, require, wait_until

VIP = "10.0.0.100"
RESPONSE_TIMEOUT = 300


class Session:
    """One connection of a database's command-line client, which must print one line per query."""

    def __init__(self, machine, command):
        self.process = subprocess.Popen(machine.command(command), env=machine.environment, bufsize=0,
                                        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        with self.process:
            self.process.kill()

    def query(self, line):
        watchdog = threading.Timer(RESPONSE_TIMEOUT, self.process.kill)
        watchdog.start()
        try:
            self.process.stdin.write(f"{line}\n".encode())
            return self.process.stdout.readline().decode().strip()
        finally:
            watchdog.cancel()


class Writer(threading.Thread):
    """Writes increasing numbers, and reconnects after an error. It stalls unless lb closes its dead sessions."""

    def __init__(self, connect, write):
        super().__init__(daemon=True)
        self.connect = connect
        self.write = write
        self.acknowledged = []
        self.stopping = threading.Event()

    def run(self):
        numbers = itertools.count()
        while not self.stopping.wait(1):
            with self.connect() as session, contextlib.suppress(BrokenPipeError):
                while not self.stopping.wait(0.1) and self.write(session, number := next(numbers)):
                    self.acknowledged.append(number)

    def wait_for_progress(self):
        target = len(self.acknowledged) + 10
        wait_until(lambda: len(self.acknowledged) >= target, "acknowledged writes", timeout=RESPONSE_TIMEOUT - 60)


class DatabaseTest(LabTest):
    """Three machines with a database and lb, and a client.

    A subclass provides these attributes:
    - `recipe`, `programs` and `client_command`.
    - `read_query`, which prints the stored numbers.
    - `transaction`: the (query, response) pairs that open a transaction, and those that commit it.
    - `start_database(node)`, `primary()`, `is_replicating()`, and `write(session, number)`, which is true if acknowledged.
    """

    # Whether the recipe has `option wait-for-server`.
    waits_for_primary = False

    def setUp(self):
        for program in self.programs:
            require(program, self.recipe)
        self.files = RECIPES / self.recipe
        self.nodes = [self.machine(f"db{n}", f"10.0.0.{n}") for n in (1, 2, 3)]
        self.client = self.machine("client", "10.0.0.9")
        self.writer = Writer(self.connect, self.write)
        self.addCleanup(self.writer.stopping.set)
        # Numbers that the writer does not reach.
        self.spare_numbers = itertools.count(10**9)
        # Run the page's first commands. The lab has the packages already, and no systemd.
        block = (self.files / "README.md").read_text().split("```sh\n")[1].split("```")[0]
        commands = [line for line in block.splitlines() if not line.startswith(("address=", "apt-get ", "systemctl "))]
        for node in self.nodes:
            node.run(["cp", "-r", f"{self.files}/.", "."])
            node.run("\n".join(commands), env={"address": node.address})

    def form_cluster(self):
        wait_until(self.is_replicating, "the database to replicate", timeout=300, interval=2)
        self.nodes[0].install(self.files / "haproxy.cfg", "/etc/haproxy/haproxy.cfg", mode=0o640)
        cluster.form(self.nodes, f"--vip {VIP}")
        wait_until(self.primary, "a primary behind the VIP")
        monitoring.assert_healthy(self.nodes, self.client)

    def connect(self):
        return Session(self.client, self.client_command)

    def query(self, text):
        return self.client.run(self.client_command, input=text, timeout=30)

    def node_at(self, address):
        found = [node for node in self.nodes if node.address == address]
        assert found, f"no node has the address {address!r}"
        return found[0]

    @contextlib.contextmanager
    def step(self, name):
        """Checks that writes succeed before and after a step, and that all acknowledged ones are stored."""
        print(f"  {name}", file=sys.stderr)
        self.writer.wait_for_progress()
        yield
        self.writer.wait_for_progress()
        acknowledged = set(map(str, self.writer.acknowledged.copy()))
        stored = wait_until(lambda: self.query(self.read_query), "the stored numbers").split()
        self.assertEqual(acknowledged - set(stored), set(), "acknowledged writes are lost")

    @contextlib.contextmanager
    def open_transaction(self):
        opening, committing = self.transaction
        with self.connect() as session:
            for query, response in opening:
                self.assertEqual(session.query(query), response)
            # A session is protected only once the other nodes have received its record.
            self.writer.wait_for_progress()
            yield
            for query, response in committing:
                self.assertEqual(session.query(query), response)

    def move_vip_to(self, node):
        holder = cluster.holder(self.nodes, VIP)
        if holder is node:
            return
        # The holder comes last, so that the VIP moves only once.
        others = [other for other in self.nodes if other not in (node, holder)] + [holder]
        for other in others:
            wait_until(lambda: other.attempt("lb cluster maintenance on").returncode == 0, f"{other} to enter maintenance")
        cluster.holder([node], VIP)
        for other in others:
            wait_until(lambda: other.attempt("lb cluster maintenance off").returncode == 0, f"{other} to leave maintenance")

    def move_vip_off_primary(self):
        primary = self.primary()
        node = next(node for node in self.nodes if node is not primary)
        self.move_vip_to(node)
        return node

    def reboot(self, node):
        node.power_on()
        node.start_lb()
        self.start_database(node)
        self.wait_for_recovery()

    def wait_for_recovery(self):
        wait_until(self.is_replicating, "the database to replicate", timeout=300, interval=2)
        for node in self.nodes:
            wait_until(lambda: node.run("lb status"), f"{node} to report no problem", interval=1)

    def wait_for_successor(self, old):
        wait_until(lambda: self.primary() is not old, f"a successor to {old}", timeout=240, interval=1)

    def assert_new_connection_waits(self):
        """Checks that a client that connects while there is no primary needs no second attempt."""
        with self.connect() as session:
            self.assertTrue(self.write(session, next(self.spare_numbers)), "the connection did not wait for a primary")

    def move_and_crash_holder(self):
        self.move_vip_off_primary()
        with self.step("planned move of the VIP to the primary"), self.open_transaction():
            self.move_vip_to(self.primary())
        with self.step("planned move of the VIP from the primary"), self.open_transaction():
            cluster.planned_move(self.nodes, VIP)
        with self.step("power cut of the holder"):
            holder = self.move_vip_off_primary()
            self.wait_for_recovery()
            with self.open_transaction():
                holder.power_cut()
                self.writer.wait_for_progress()
            self.reboot(holder)

    def push_changed_servers(self, node):
        self.wait_for_recovery()
        with self.step("configuration change"), self.open_transaction():
            node.run("sed -i 's/default-server/& weight 2/' /etc/haproxy/haproxy.cfg")
            node.run("lb cluster push --watch 5 /etc/haproxy/haproxy.cfg")

    def crash_primary(self, *, with_vip):
        """Returns the old primary, which remains powered off."""
        primary = self.primary()
        if with_vip:
            self.move_vip_to(primary)
        else:
            # The writer's session then predates a reload, and lb must close it nevertheless.
            self.push_changed_servers(self.move_vip_off_primary())
        self.wait_for_recovery()
        with self.step("power cut of the primary" + (" while it holds the VIP" if with_vip else "")):
            primary.power_cut()
            if self.waits_for_primary and not with_vip:
                self.assert_new_connection_waits()
            self.wait_for_successor(primary)
            holder = cluster.holder(self.nodes, VIP)
            wait_until(lambda: "server-down" in holder.attempt("lb status").stdout, "lb to report the dead server")
        return primary
