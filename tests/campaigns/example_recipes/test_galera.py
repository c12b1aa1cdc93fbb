"""Runs examples/recipes/galera with MariaDB and Galera."""
import re

import monitoring
from database import VIP, DatabaseTest
from machines import wait_until


class Galera(DatabaseTest):
    recipe = "galera"
    programs = ("mariadbd", "mariabackup", "systemd-socket-activate")
    client_command = f"exec mariadb -BN --unbuffered --skip-reconnect -h {VIP} -u app -pchange-me-app app"
    read_query = "SELECT n FROM numbers"
    transaction = (
        [("BEGIN; INSERT INTO numbers (n) VALUES (-1) RETURNING n;", "-1")],
        [("COMMIT; SELECT min(n) FROM numbers;", "-1")],
    )

    def start_database(self, node, options=""):
        node.run("install -d -o mysql /run/mysqld")
        node.start("exec systemd-socket-activate --listen 9200 --accept --inetd /usr/local/bin/galera-check",
                   user="galera-check", log="galera-check", env={"SYSTEMD_LOG_LEVEL": "warning"})
        node.start(f"cd /; exec mariadbd {options} $(galera_recovery)", user="mysql", log="mariadb",
                   env={"USER": "mysql", "TMPDIR": "/var/tmp"})
        wait_until(lambda: self.status(node, "wsrep_local_state_comment") == "Synced", f"{node} to sync", 300, interval=2)

    def write(self, session, number):
        return session.query(f"INSERT INTO numbers (n) VALUES ({number}); SELECT 'committed';") == "committed"

    def primary(self):
        return self.node_at(self.query("SELECT @@wsrep_node_address"))

    def status(self, node, name):
        return node.run("mariadb -BN", input=f"SHOW STATUS LIKE '{name}'").partition("\t")[2]

    def is_replicating(self):
        return all(self.status(node, "wsrep_local_state_comment") == "Synced" for node in self.nodes)

    def control(self, command):
        """Runs a runtime API command, and repeats it if a busy node responds too late."""
        wait_until(lambda: self.nodes[2].attempt(f"lb ctl {command}").returncode == 0, f"'{command}' to succeed")

    def check_response(self, node):
        return self.client.run(f"curl -isS http://{node.address}:9200/")

    def wait_for_single_writer(self, writer):
        def nodes_with_sessions():
            sessions = "SELECT id FROM information_schema.processlist WHERE user = 'app'"
            return [node for node in self.nodes if node.run("mariadb -BN", input=sessions)]

        wait_until(lambda: nodes_with_sessions() == [writer], f"all sessions to be on {writer}", interval=1)

    def test_moves_and_crashes(self):
        db1, db2, db3 = self.nodes
        for node in self.nodes:
            node.run("rm -rf /var/lib/mysql; mariadb-install-db --no-defaults --user=mysql --datadir=/var/lib/mysql --skip-test-db")
        db1.run("systemd-analyze verify /etc/systemd/system/galera-check{.socket,@.service}")
        self.start_database(db1, "--wsrep-new-cluster")
        db1.run("mariadb < users.sql")
        self.start_database(db2)
        self.start_database(db3)
        self.form_cluster()
        self.query("CREATE TABLE numbers (id serial PRIMARY KEY, n integer)")
        self.writer.start()
        self.move_and_crash_holder()

        with self.step("maintenance of the writer"):
            self.control("set server writer/db1 state maint")
            self.wait_for_single_writer(db2)
        with self.step("return of db2 while db3 is the writer"):
            self.control("set server writer/db2 state maint")
            self.wait_for_single_writer(db3)
            self.control("set server writer/db2 state ready")
            self.wait_for_single_writer(db2)
        with self.step("end of the maintenance"):
            self.control("set server writer/db1 state ready")
            self.wait_for_single_writer(db1)

        with self.step("checks of a donor and of a read-only member"):
            for variable, response in (("wsrep_desync", r"(?s)200 OK.*state\t2"), ("read_only", r"(?s)503 .*read_only\tON")):
                db3.run("mariadb", input=f"SET GLOBAL {variable} = ON")
                wait_until(lambda: re.search(response, self.check_response(db3)), f"the check to report {variable}")
                db3.run("mariadb", input=f"SET GLOBAL {variable} = OFF")

        with self.step("the writer loses quorum, but still accepts logins"):
            db1.run("mariadb", input="SET GLOBAL wsrep_provider_options = 'gmcast.isolate=1'")
            wait_until(lambda: re.search(r"(?s)503 .*non-Primary", self.check_response(db1)), "the check to fail")
            self.wait_for_successor(db1)
        with self.step("the writer regains quorum"):
            db1.run("mariadb", input="SET GLOBAL wsrep_provider_options = 'gmcast.isolate=0'")
            self.wait_for_recovery()
            self.wait_for_single_writer(db1)

        for with_vip in (False, True):
            old = self.crash_primary(with_vip=with_vip)
            with self.step("return of the old writer"):
                self.reboot(old)
                self.wait_for_single_writer(db1)
        monitoring.assert_healthy(self.nodes, self.client)
