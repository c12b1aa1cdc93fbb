"""Runs examples/recipes/redis with Redis and Sentinel."""
import json

import cluster
import monitoring
from database import VIP, DatabaseTest
from machines import wait_until

REDIS_CLI = "REDISCLI_AUTH=change-me-redis exec redis-cli"
SENTINEL_CLI = "REDISCLI_AUTH=change-me-sentinel exec redis-cli -p 26379"


class Redis(DatabaseTest):
    recipe = "redis"
    programs = ("redis-server", "redis-sentinel", "redis-cli")
    client_command = f"{REDIS_CLI} -h {VIP}"
    waits_for_primary = True
    read_query = "SMEMBERS numbers"
    transaction = ([("MULTI", "OK"), ("SET key value", "QUEUED")], [("EXEC", "OK")])

    def start_redis(self, node, options=""):
        return node.start(f"exec redis-server /etc/redis/redis.conf {options}", user="redis", log="redis")

    def start_database(self, node):
        self.start_redis(node)
        node.start("exec redis-sentinel /etc/redis/sentinel.conf", user="redis", log="sentinel")

    def write(self, session, number):
        return session.query(f"SADD numbers {number}") == "1" and session.query("WAIT 1 1000") in ("1", "2")

    def primary(self):
        return self.node_at(self.query("CONFIG GET bind").removeprefix("bind\n"))

    def direct(self, node, command):
        return self.client.run(f"{REDIS_CLI} -h {node.address} {command}")

    def is_replicating(self):
        for node in self.nodes:
            for kind, flags in (("replicas", "slave"), ("sentinels", "sentinel")):
                peers = json.loads(node.run(f"{SENTINEL_CLI} -h {node.address} --json SENTINEL {kind} main"))
                self.assertEqual([peer["flags"] for peer in peers], [flags, flags])
        return any(self.direct(node, "INFO replication").count("state=online") == 2 for node in self.nodes)

    def check_stale_master(self, old):
        """Restarts `old` as a master that Sentinel cannot demote, with a replica, so that only the votes exclude it."""
        old.power_on()
        processes = [
            self.start_redis(old, "--rename-command SLAVEOF hidden1 --rename-command REPLICAOF hidden2"),
            self.client.start(f"exec redis-server --replicaof {old.address} 6379 --masterauth change-me-redis", log="redis"),
        ]
        old.start_lb()
        wait_until(lambda: self.direct(old, "SET key stale") == "OK", "the old master to accept writes")
        before = self.direct(old, "SCARD numbers")
        # Step 2 of the check tests the role, and step 3 the votes. Any node may run the check.
        outvoted = f"lb ctl @all show stat | grep 'master,{old},.*at step 3'"
        wait_until(lambda: old.run(outvoted), "the old master to fail its check only for lack of votes")
        for holder in (cluster.holder(self.nodes, VIP), old):
            self.move_vip_to(holder)
            for _ in range(20):
                self.assertIsNot(wait_until(self.primary, "a connection"), old)
            self.writer.wait_for_progress()
        self.assertEqual(self.direct(old, "SCARD numbers"), before)
        for process in processes:
            process.kill()
            process.wait()

    def test_moves_and_crashes(self):
        for node in self.nodes:
            self.start_database(node)
        self.form_cluster()
        self.writer.start()
        self.move_and_crash_holder()

        with self.step("planned stop of the master"):
            old = self.primary()
            self.direct(old, "SHUTDOWN")
            self.assert_new_connection_waits()
            self.wait_for_successor(old)
            self.start_redis(old)
            self.wait_for_recovery()

        old = self.crash_primary(with_vip=False)
        with self.step("return of the old master, which remains writable"):
            self.check_stale_master(old)
            self.start_database(old)
            self.wait_for_recovery()

        old = self.crash_primary(with_vip=True)
        with self.step("return of the old master"):
            self.reboot(old)
        monitoring.assert_healthy(self.nodes, self.client)
