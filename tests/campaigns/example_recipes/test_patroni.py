"""Runs examples/recipes/patroni with PostgreSQL, Patroni and etcd, and a VIP that follows the same database's primary."""
import contextlib
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import cluster
import monitoring
from database import VIP, DatabaseTest, Session, Writer
from machines import wait_until

PSQL = f"PGPASSWORD=change-me-postgres exec psql -XqAt -v ON_ERROR_STOP=1 -h {VIP} -U postgres"

# As in the guides for keepalived, clients connect to the PostgreSQL of the VIP's holder: directly, or through a proxy.
LOCAL_PROXY = f"""\
global
    stats socket /run/haproxy/admin.sock mode 600 level admin

listen local
    mode tcp
    bind {VIP}:5000
    timeout connect 3s
    timeout client 1h
    timeout server 1h
    server local 127.0.0.1:5432
"""
TRACK_SCRIPT = 'track-script "curl -fs http://127.0.0.1:8008/primary" interval 1s timeout 5s'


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
        return node.start("exec patroni /etc/patroni/config.yml", user="postgres", log="patroni", env={"HOME": "/var/lib/postgresql"})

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

    def form_cluster_with_track_script(self):
        for node in self.nodes:
            # With synchronous replication, a former primary could not acknowledge writes anyway.
            node.run("sed -i /synchronous_mode/d /etc/patroni/config.yml")
            node.run(["sed", "-i", f's/listen: "{node.address}/listen: "0.0.0.0/; s,all all 10.0.0.0/24,all all all,',
                      "/etc/patroni/config.yml"])
        patronis = {node: self.start_database(node) for node in self.nodes}
        wait_until(lambda: [member["state"] for member in self.members()] == ["running"] * 3, "the database", timeout=300)

        first, *others = self.nodes
        first.write("/etc/haproxy/haproxy.cfg", LOCAL_PROXY, mode=0o640)
        first.run(f"lb cluster init --no-start --vip {VIP}")
        first.run(["sed", "-i", f"/^cluster /a\\    {TRACK_SCRIPT}", "/etc/haproxy/haproxy.cfg"])
        first.start_lb()
        for node in others:
            cluster.join(node, first)
        return patronis

    def test_track_script_ends_writes_to_the_old_primary(self):
        def query_on(node, text):
            return node.run(["psql", "-XqAt", "-c", text], user="postgres")

        def count_rows(node):
            return int(query_on(node, "SELECT count(*) FROM numbers"))

        def start_writer(port):
            writer = Writer(lambda: Session(self.client, f"{PSQL} -p {port}"), self.write)
            self.addCleanup(writer.stopping.set)
            writer.start()
            writer.wait_for_progress()
            return writer

        patronis = self.form_cluster_with_track_script()
        leader = next(member["name"] for member in self.members() if member["role"] == "leader")
        old = next(node for node in self.nodes if node.name == leader)
        cluster.holder([old], VIP)
        query_on(old, "CREATE TABLE numbers (n integer)")
        writers = [start_writer(port) for port in (5432, 5000)]

        # Without its Patroni, PostgreSQL remains writable. The check then fails on all nodes, which moves no VIP, until
        # the lock expires and another node is promoted.
        patronis[old].kill()
        new = cluster.holder([node for node in self.nodes if node is not old], VIP)
        rows = count_rows(old)
        self.assertEqual([query_on(node, "SELECT pg_is_in_recovery()") for node in (old, new)], ["f", "f"])

        start_writer(5432).wait_for_progress()
        self.assertEqual(count_rows(old), rows, "open sessions still write to the old primary")
        for writer in writers:
            writer.wait_for_progress()
        self.assertEqual(count_rows(old), rows, "new sessions write to the old primary")
