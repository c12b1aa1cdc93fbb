"""Runs examples/recipes/ansible over SSH, against three Debian machines with systemd."""
import contextlib
import http.client
import re
import shutil
import ssl
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import cluster
import monitoring
from debian_machine import DebianMachine, build_package
from machines import COUNTERPARTS, RECIPES, LabTest, require, wait_until

VIP = "10.0.0.100"
PASSWORD = "not-for-the-log"
WEB_SERVER = """\
frontend web
    mode http
    timeout client 1h
    bind :8080
    http-request return status 200
"""


class Role(LabTest):
    def test_life_cycle(self):
        """Each step needs the cluster of the previous one, because a run of Ansible is expensive."""
        for step in (self.forms_a_cluster, self.changes_nothing_in_a_second_run, self.rejects_an_invalid_file,
                     self.changes_the_configuration, self.overwrites_restricted_lines, self.rejects_a_faulty_package,
                     self.upgrades, self.rebuilds_a_node):
            print(step.__name__, file=sys.stderr)
            step()

    def forms_a_cluster(self):
        self.assertGreater(changes(self.play("--check")), 0)
        self.assertEqual(self.on_all("find /usr/sbin /var/cache -name 'lb*'"), [""] * 3)
        self.play("--diff")
        self.assertEqual(self.on_all("systemctl is-enabled lb"), ["enabled"] * 3)
        self.assertEqual(self.on_all("find /etc/haproxy -type f -name '*.pem' -perm /077"), [""] * 3)
        self.assertEqual(self.on_all("stat -c %a /etc/haproxy/haproxy.cfg"), ["600"] * 3)
        self.get()
        monitoring.assert_healthy(self.nodes, self.control)

    def changes_nothing_in_a_second_run(self):
        with self.nodes_are_untouched():
            self.assertEqual(changes(self.play()), 0)
            self.assertEqual(changes(self.play("--check")), 0)

    def rejects_an_invalid_file(self):
        self.edit("balance leastconn", "balanse leastconn")
        with self.nodes_are_untouched():
            self.assertIn("unknown keyword 'balanse'", self.play(succeeds=False))
        self.edit("balanse leastconn", "balance leastconn")

    def changes_the_configuration(self):
        self.edit("    default_backend web", f"    http-response set-header X-Key {PASSWORD}\n    default_backend web")
        self.issue_certificate()
        with self.nodes_are_untouched():
            self.assertEqual(changes(self.play("--check")), 1)
        with self.no_request_fails():
            self.assertEqual(changes(self.play()), 1)
        for node in self.nodes:
            self.assertEqual(self.get(node.address).getheader("X-Key"), PASSWORD)
            self.assertEqual(ssl.get_server_certificate((node.address, 443)), (self.project / "site.crt").read_text())

    def overwrites_restricted_lines(self):
        self.edit("    user haproxy", "    stats socket /run/haproxy/stats.sock level user\n    user haproxy")
        with self.no_request_fails():
            self.play("-e", "lb_overwrite=true")
        self.assertEqual(self.on_all("stat -c %F /run/haproxy/stats.sock"), ["socket"] * 3)

    def rejects_a_faulty_package(self):
        self.provide_package("1.1", "/bin/false")
        with self.nodes_are_untouched():
            self.assertIn("Validate the configuration with the new version", self.play(succeeds=False))
        self.assertEqual(self.versions(), ["1.0-1"] * 3)

    def upgrades(self):
        self.provide_package("1.2")
        with self.no_request_fails():
            restarted = re.findall(r"TASK \[lb : Restart (\w+)", self.play())
        self.assertCountEqual(restarted, ["lb1", "lb2", "lb3"])
        self.assertEqual(self.versions(), ["1.2-1"] * 3)
        self.assertEqual(self.on_all("readlink /proc/$(cat /run/lb.pid)/exe"), ["/usr/sbin/lb"] * 3)

    def rebuilds_a_node(self):
        # The first host is the hardest case: it formed the cluster, and must not do so again.
        lost = self.nodes[0]
        lost.run("for node in lb2 lb3; do lb cluster maintenance on $node; done")
        cluster.holder([lost], VIP)
        wait_until(lambda: lost.run("for node in lb2 lb3; do lb cluster maintenance off $node; done; lb cluster status"),
                   "the maintenance to end")
        lost.power_cut()
        cluster.holder(self.nodes, VIP)
        wait_until(self.get, "the site to fail over")
        lost.wipe()
        self.provision(lost)
        self.control.run("ssh -F ssh_config -O exit 10.0.0.1 || true")
        self.assertIn("Include a member", self.play("--limit", "lb1", succeeds=False))
        with self.no_request_fails():
            self.play()
        self.assertEqual(self.get(lost.address).getheader("X-Key"), PASSWORD)
        self.assertEqual(changes(self.play()), 0)
        monitoring.assert_healthy(self.nodes, self.control)
        self.assertEqual(len(self.secrets), 6, "one password, two keys and three tokens")
        self.assert_no_secret("\n".join(self.on_all("journalctl --all")))

    def setUp(self):
        self.programs = COUNTERPARTS / "ansible/python/bin"
        require(self.programs / "ansible-playbook", "ansible")
        self.control = self.machine("control", "10.0.0.9")
        self.project = self.control.disk / "home"
        shutil.copytree(RECIPES / "ansible", self.project, dirs_exist_ok=True)
        (self.project / "files").mkdir(exist_ok=True)
        (self.project / "ssh_config").write_text(
            "User admin\nIdentityFile key\nIdentitiesOnly yes\nUserKnownHostsFile known_hosts\n"
            "StrictHostKeyChecking accept-new\nControlMaster auto\nControlPersist 1h\nControlPath /run/ssh-%h\n")
        self.control.environment |= {
            "ANSIBLE_SSH_ARGS": "-F ssh_config", "ANSIBLE_TIMEOUT": "120", "ANSIBLE_VAULT_PASSWORD_FILE": "vault-password",
        }
        self.control.run("ssh-keygen -q -t ed25519 -N '' -f key; openssl rand -hex 16 >vault-password")
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname = False
        self.secrets = {PASSWORD}
        self.issue_certificate()
        self.provide_package("1.0")
        for number in (1, 2):
            server = self.machine(f"web{number}", f"10.0.0.1{number}")
            server.write("/etc/haproxy/haproxy.cfg", WEB_SERVER)
            server.start_lb()
        self.nodes = [DebianMachine(f"lb{number}", f"10.0.0.{number}", self.gateway, self.directory) for number in (1, 2, 3)]
        self._machines += self.nodes
        for node in self.nodes:
            self.provision(node)

    def provision(self, node):
        """Boots a machine with an account that may use sudo."""
        node.power_on()
        node.run("useradd --create-home admin; echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin")
        node.write("/home/admin/.ssh/authorized_keys", (self.project / "key.pub").read_text())

    def provide_package(self, version, *program):
        build_package(version, self.directory, *program).replace(self.project / "files/lb.deb")

    def issue_certificate(self):
        self.control.run(f"""
            openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 \
                -subj /CN=example.com/OU={len(self.secrets)} -keyout site.key -out site.crt
            cat site.crt site.key >files/site.pem
            {self.programs}/ansible-vault encrypt files/site.pem
            """)
        self.tls.load_verify_locations(self.project / "site.crt")
        self.secrets.add((self.project / "site.key").read_text().splitlines()[2])

    def edit(self, old, new):
        template = self.project / "templates/haproxy.cfg.j2"
        self.assertIn(old, template.read_text())
        template.write_text(template.read_text().replace(old, new))

    def play(self, *options, succeeds=True):
        """Runs the playbook verbosely, checks that it prints no secret, and returns its output."""
        command = [self.programs / "ansible-playbook", "site.yml", "-vvv", "-e", "lb_trial_seconds=3", *options]
        result = self.control.attempt(command, timeout=1800)
        output = result.stdout + result.stderr
        self.assertEqual(result.returncode == 0, succeeds, re.sub(r"(?m)^<.*\n", "", output)[-4000:])
        self.assert_no_secret(output)
        return output

    def assert_no_secret(self, text):
        # A node that has joined keeps its used token.
        self.secrets.update(filter(None, self.on_all(r"grep -sx '\S\{40,\}' /var/lib/lb/request || true")))
        self.assertEqual([line for line in text.splitlines() if any(secret in line for secret in self.secrets)], [])

    def on_all(self, command):
        return [node.run(command) for node in self.nodes]

    def versions(self):
        return self.on_all("dpkg-query --show --showformat '${Version}' lb")

    def connect(self, address):
        return contextlib.closing(http.client.HTTPSConnection(address, context=self.tls, timeout=30))

    def get(self, address=VIP):
        with self.connect(address) as connection:
            return request(connection)

    @contextlib.contextmanager
    def nodes_are_untouched(self):
        state = "cat /run/lb.pid; find /etc/haproxy -type f -printf '%p %T@\n'; find /run -maxdepth 1 -name 'lb-staging*'"
        before = self.on_all(state)
        yield
        self.assertEqual(self.on_all(state), before)

    @contextlib.contextmanager
    def no_request_fails(self):
        """Sends requests to the VIP, on new connections and with keep-alive, without retries."""
        done = threading.Event()

        def send():
            count = 0
            with self.connect(VIP) as connection:
                while not done.wait(0.1):
                    request(connection)
                    self.get()
                    count += 2
            return count

        with ThreadPoolExecutor() as pool:
            client = pool.submit(send)
            try:
                yield
            finally:
                done.set()
        self.assertGreater(client.result(), 0)
        print(f"  {client.result()} requests succeeded", file=sys.stderr)


def request(connection):
    connection.request("GET", "/")
    response = connection.getresponse()
    response.read()
    assert response.status == 200, response.status
    return response


def changes(output):
    """Adds up the changed tasks of all hosts."""
    counts = re.findall(r"(?m)^lb\d +: ok=\d+ +changed=(\d+)", output)
    assert len(counts) == 3, output
    return sum(map(int, counts))
