"""The recipe for a Kubernetes control plane: three API servers, with lb and kubectl on the same machines."""
import secrets

import cluster
import control_plane
import kubelet
import monitoring
from machines import RECIPES, LabTest, wait_until

RECIPE = RECIPES / "kubernetes"
VIP = "10.0.0.100"
ENDPOINT = f"{VIP}:8443"
MANIFEST = "/etc/kubernetes/manifests/lb.yaml"


class Scenario:
    """The steps for both ways to run lb. A subclass provides `boot`, `reload` and `restart`."""

    def test_bootstrap_planned_move_and_power_cut(self):
        self.nodes = [self.machine(f"cp{number}", f"10.0.0.{number}") for number in (1, 2, 3)]
        worker = self.machine("worker", "10.0.0.9")
        self.bootstrap()
        control_plane.configure(worker, ENDPOINT, self.nodes[0])
        clients = [*self.nodes, worker]
        self.open_watches(clients, "start")
        monitoring.assert_healthy(self.nodes, worker)

        holder = cluster.planned_move(self.nodes, VIP)
        self.assert_watches_work("planned-move")
        monitoring.assert_healthy(self.nodes, worker)
        self.assert_watches_work("drain")

        self.change_configuration()
        self.assert_watches_end()
        self.open_watches(clients, "reload")

        holder.power_cut()
        self.assert_watches_end()
        survivor = cluster.holder(self.nodes, VIP)
        self.wait_for_servers(survivor, 2)
        self.open_watches([client for client in clients if client.is_on], "power-cut")

        holder.power_on()
        self.boot(holder)
        control_plane.start(holder, self.nodes)
        wait_until(lambda: holder.run("lb status"), f"{holder} to rejoin")
        self.assert_watches_work("power-on")

        self.restart(survivor)
        self.assert_watches_end()
        self.open_watches(clients, "restart")
        monitoring.assert_healthy(self.nodes, worker)

    def bootstrap(self):
        """Sets up one machine after another, as kubeadm does."""
        secret = secrets.token_hex(32)
        first = self.nodes[0]
        for count, node in enumerate(self.nodes, 1):
            node.install(RECIPE / "haproxy.cfg", "/etc/haproxy/haproxy.cfg")
            node.write("/etc/lb/secret", secret + "\n", 0o600)
            control_plane.configure(node, ENDPOINT, first)
            self.boot(node)
            if node is first:
                wait_until(lambda: first.run(f"ip -o address show to {VIP}"), "the VIP on the first machine alone")
            else:
                control_plane.add_etcd_member(node, first)
            control_plane.start(node, self.nodes[:count])
            wait_until(lambda: control_plane.is_ready(node, ENDPOINT), f"{node} to reach the endpoint")
            if node is first:
                control_plane.run_phase(first, "upload-config kubeadm")
        wait_until(lambda: first.run("lb status"), "the cluster to form")

    def change_configuration(self):
        for node in self.nodes:
            node.run("sed -i '/^global/a description changed' /etc/haproxy/haproxy.cfg")
            self.reload(node)
            wait_until(lambda: "changed" in node.run("lb ctl show info"), f"{node} to reload")

    def wait_for_servers(self, node, count):
        metric = f'haproxy_backend_active_servers{{proxy="apiservers"}} {count}'
        wait_until(lambda: metric in node.run("curl -fsS 127.0.0.1:8404/metrics"), f"{count} API servers")
        # A write succeeds only after etcd has elected a leader.
        wait_until(lambda: node.run("kubectl label --overwrite namespace default probe=$RANDOM"), "a write")

    def open_watches(self, clients, step):
        self.log = f"watch-{step}"
        self.watches = {client: client.start(["kubectl", "get", "configmaps", "--watch", "--output=name"], log=self.log)
                        for client in clients}
        self.assert_watches_work(step)

    def assert_watches_work(self, step):
        """Creates an object from each client, and checks that each watch reports them all. kubectl never reconnects."""
        for client in self.watches:
            client.run(f"kubectl create configmap {step}-{client}")
        expected = {f"configmap/{step}-{client}" for client in self.watches}
        for client, watch in self.watches.items():
            wait_until(lambda: watch.poll() is not None or expected <= set(client.log(self.log).split()), f"events on {client}")
            self.assertIsNone(watch.poll(), f"{step}: the watch of {client} ended:\n{client.log(self.log)}")

    def assert_watches_end(self):
        for client, watch in self.watches.items():
            wait_until(lambda: watch.poll() is not None, f"the watch of {client} to end")


class Service(Scenario, LabTest):
    def setUp(self):
        self.services = {}

    def boot(self, node):
        self.services[node] = node.start_lb()

    def reload(self, node):
        node.run(f"kill -USR2 {self.services[node].pid}")

    def restart(self, node):
        self.services[node].terminate()
        self.services[node].wait(120)
        self.boot(node)


class StaticPod(Scenario, LabTest):
    @classmethod
    def tearDownClass(cls):
        kubelet.remove_cgroups()

    def print_logs(self):
        for node in self.nodes:
            logs = sorted(node.disk.glob("upper/var/log/pods/*/lb/*.log"))
            (node.logs / "lb").write_text("".join(log.read_text() for log in logs))
        super().print_logs()

    def bootstrap(self):
        super().bootstrap()
        first = self.nodes[0]
        first.run("kubectl -n kube-system create serviceaccount default")
        first.run(f"kubectl create --dry-run=server --validate=strict -f {MANIFEST}")
        for node in self.nodes:
            wait_until(lambda: first.run(f"kubectl -n kube-system exec lb-{node} -- lb status"), f"the pod of {node}",
                       control_plane.START_TIMEOUT, interval=3)

    def boot(self, node):
        node.install(RECIPE / "lb.yaml", MANIFEST)
        kubelet.forward_lb_command(node)
        kubelet.start(node)

    def reload(self, node):
        node.run(f"kubectl -n kube-system exec lb-{node} -- sh -c 'kill -USR2 1'")

    def restart(self, node):
        node.run(["rm", MANIFEST])
        wait_until(lambda: not node.run(f"{kubelet.CTR} tasks list --quiet"), "the pod to stop", interval=2)
        self.assertTrue(control_plane.is_ready(node, ENDPOINT))
        node.install(RECIPE / "lb.yaml", MANIFEST)
