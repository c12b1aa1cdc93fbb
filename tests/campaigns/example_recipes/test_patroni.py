"""Runs examples/recipes/patroni with PostgreSQL, Patroni and etcd."""
import contextlib
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import monitoring
from database import VIP, DatabaseTest
from machines import wait_until

PSQL = f"PGPASSWORD=change-me-postgres exec psql -XqAt -v ON_ERROR_STOP=1 -h {VIP} -U postgres"


class Patroni(DatabaseTest):
    recipe = "patroni"
    programs = ("etcd", "patroni", "psql", "/usr/lib/postgresql/15/bin/postgres")
    client_command = f"{PSQL} -p 5000"
    waits_for_primary = True
    read_query = "SELECT n FROM numbers"
    transaction = (
        [("BEGIN; INSERT INTO numbers VALUES (-1) RETURNING n;", "-1")],
        [("COMMIT; SELECT min(n) FROM numbers;", "-1")],
    )

    def start_database(self, node):
        node.run("install -d -o postgres /run/postgresql")
        node.start("set -a; . /etc/default/etcd; exec etcd", user="etcd", log="etcd")
        node.start("exec patroni /etc/patroni/config.yml", user="postgres", log="patroni", env={"HOME": "/var/lib/postgresql"})

    def write(self, session, number):
        return session.query(f"INSERT INTO numbers VALUES ({number}); SELECT 'committed';") == "committed"

    def primary(self):
        return self.node_at(self.query("SELECT inet_server_addr() WHERE NOT pg_is_in_recovery()"))

    def members(self):
        return json.loads(self.client.run("curl -fsS http://10.0.0.1:8008/cluster"))["members"]

    def is_replicating(self):
        members = self.members()
        self.assertCountEqual([member["role"] for member in members], ["leader", "sync_standby", "replica"])
        return len({member.get("timeline") for member in members}) == 1

    def check_replica_port(self):
        number = self.writer.acknowledged[-1]
        expected = {node.address for node in self.nodes} - {self.primary().address}
        reached = set()

        def has_reached_all():
            reached.add(self.client.run(f"{PSQL} -p 5001", input=f"SELECT inet_server_addr() FROM numbers WHERE n = {number}"))
            return reached >= expected

        wait_until(has_reached_all, "both replicas to serve the last write")
        self.assertEqual(reached - {""}, expected)

    @contextlib.contextmanager
    def new_connections(self):
        """Opens connections during the block, also while earlier ones wait, and writes on each. Yields their errors."""
        errors = []
        results = []
        stopping = threading.Event()

        def write():
            query = f"INSERT INTO numbers VALUES ({next(self.spare_numbers)})"
            result = self.client.attempt(self.client_command, input=query)
            results.append(result)
            if result.returncode != 0:
                errors.append(result.stderr.strip())

        def connect():
            with ThreadPoolExecutor(max_workers=50) as pool:
                while not stopping.wait(0.2):
                    pool.submit(write)

        thread = threading.Thread(target=connect)
        thread.start()
        try:
            wait_until(lambda: results, "the first connection")
            yield errors
        finally:
            stopping.set()
            thread.join()

    def switch_over(self, old, *, drains=True):
        """Runs the commands of the page, or only Patroni's."""
        candidate = next(member["name"] for member in self.members() if member["role"] == "sync_standby")
        page = (self.files / "README.md").read_text()
        commands = page.split("## Switchover")[1].split("```sh\n")[1].split("```")[0]
        if not drains:
            commands = next(line for line in commands.splitlines() if line.startswith("patronictl "))
        # With `pipefail`, an early exit of `grep -q` could count as a failure.
        old.run(["sh", "-ec", commands.replace("db1", "$old").replace("db2", "$new").replace("'", '"')],
                env={"old": old.name, "new": candidate})

    def check_switchovers(self):
        for drains in (True, False):
            with self.step("switchover" if drains else "switchover without a drain"):
                old = self.primary()
                with self.new_connections() as errors:
                    self.switch_over(old, drains=drains)
                    self.wait_for_successor(old)
                    self.wait_for_recovery()
                # Without a drain, the stopping primary ends some connections, but none may reach it as a replica.
                unexpected = [error for error in errors if drains or "read-only" in error or "starting up" in error]
                self.assertEqual(unexpected, [])

    def test_moves_and_crashes(self):
        for node in self.nodes:
            self.start_database(node)
        self.form_cluster()
        self.query("CREATE TABLE numbers (n integer)")
        self.writer.start()
        self.move_and_crash_holder()
        self.check_replica_port()

        self.check_switchovers()

        for with_vip in (False, True):
            old = self.crash_primary(with_vip=with_vip)
            with self.step("return of the old primary"):
                self.reboot(old)
        monitoring.assert_healthy(self.nodes, self.client)
        self.check_replica_port()
