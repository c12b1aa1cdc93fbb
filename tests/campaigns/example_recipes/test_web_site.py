"""examples/recipes/web-site, with nginx, and with Pebble as the CA. Only the ACME directory is changed."""
import csv
import json
import re
import socket

import cluster
import monitoring
import page
import web_servers
from machines import RECIPES, LabTest, require, wait_until

VIP = "10.0.0.100"
CA = "10.0.0.53"
CERTIFICATE = "/etc/haproxy/site.pem"
SERVER_SLOTS = 32
MAX_QUEUE = 100


class WebSite(LabTest):
    def setUp(self):
        for program in "nginx", "pebble", "dnsmasq":
            require(program, "web-site")
        self.nodes = [self.machine("lb1", "10.0.0.1"), self.machine("lb2", "10.0.0.2")]
        self.administrator = self.machine("admin", "10.0.0.8")
        self.client = self.machine("client", "10.0.0.9")
        self.servers = web_servers.start(self)
        self.slow = self.enterContext(socket.create_server((self.gateway, web_servers.SLOW_PORT)))
        self.slow.settimeout(60)
        self.start_ca()

        config = (RECIPES / "web-site/haproxy.cfg").read_text()
        config, count = re.subn(r"directory https://\S+", "directory https://ca.test/dir", config)
        self.assertEqual(count, 1)
        (self.directory / "haproxy.cfg").write_text(config)
        init, join, verify = page.commands("web-site", self.directory)
        token = self.nodes[0].run(init).split()[-1]
        self.nodes[1].run(join.replace("TOKEN", token))
        for node in self.nodes:
            wait_until(lambda: node.run(verify), f"the page's checks to pass on {node}")

    def start_ca(self):
        """Starts Pebble and a DNS server, and makes the nodes and clients use and trust them."""
        ca = self.machine("ca", CA)
        ca.start(f"dnsmasq -d -C /dev/null --no-resolv --local=/#/ --host-record=ca.test,{CA} "
                 f"--host-record=example.com,www.example.com,{VIP}", log="dnsmasq")
        ca.run("openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca.test -addext subjectAltName=DNS:ca.test "
               "-keyout /srv/key.pem -out /srv/api.pem")
        ca.write("/srv/pebble.json", json.dumps({"pebble": {
            "listenAddress": f"{CA}:443", "managementListenAddress": f"{CA}:15000",
            "certificate": "/srv/api.pem", "privateKey": "/srv/key.pem", "httpPort": 80, "tlsPort": 443,
        }}))
        ca.start(f"pebble -config /srv/pebble.json -dnsserver {CA}:53", log="pebble",
                 env={"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_AUTHZREUSE": "0"})
        root = wait_until(lambda: ca.run("curl -fsS --cacert /srv/api.pem https://ca.test:15000/roots/0"), "Pebble")
        for machine in *self.nodes, self.administrator, self.client:
            machine.write("/etc/resolv.conf", f"nameserver {CA}\n")
            machine.write("/etc/ssl/certs/ca-certificates.crt", f"{ca.read('/srv/api.pem')}{root}\n")

    def status(self, url):
        return int(self.client.run(["curl", "-sS", "--path-as-is", "-o", "/dev/null", "-w", "%{http_code}", url]))

    def wait_for_site(self, node):
        wait_until(lambda: self.client.run("curl -fsS -m 5 https://www.example.com/") == f"via {node.address}",
                   f"{node} to serve the site")

    def shared_serial(self):
        """Returns the serial number of the certificate, which all running nodes must store and serve."""
        sources = [f"cat {CERTIFICATE}", "openssl s_client -connect 127.0.0.1:443"]
        serials = {node.run(f'openssl x509 -noout -serial <<<"$({source})"')
                   for node in self.nodes if node.is_on for source in sources}
        self.assertEqual(len(serials), 1, serials)
        return serials.pop()

    def renew(self, node):
        """Orders a certificate, and returns its serial number."""
        old = wait_until(self.shared_serial, "one certificate")
        node.run(f"lb ctl acme renew {CERTIFICATE}")
        wait_until(lambda: self.shared_serial() != old, "a new certificate")
        return self.shared_serial()

    def accept_slow_request(self):
        connection = self.enterContext(self.slow.accept()[0])
        connection.recv(4096)
        return connection

    def test_crash_and_planned_move(self):
        monitoring.assert_healthy(self.nodes, self.client)
        crashed = cluster.holder(self.nodes, VIP)
        serial = self.renew(crashed)

        crashed.power_cut()
        survivor = cluster.holder(self.nodes, VIP)
        self.wait_for_site(survivor)
        self.assertEqual(self.shared_serial(), serial)
        crashed.power_on()
        crashed.start_lb()
        monitoring.assert_healthy(self.nodes, self.client)

        download = self.client.start("curl -fsS https://example.com/slow", log="download")
        request = self.accept_slow_request()
        self.wait_for_site(cluster.planned_move(self.nodes, VIP))
        respond(request)
        self.assertEqual((download.wait(60), self.client.log("download")), (0, "done"))
        monitoring.assert_healthy(self.nodes, self.client)

    def test_renewal_while_the_peer_is_down(self):
        crashed, survivor = self.nodes
        wait_until(self.shared_serial, "one certificate")
        crashed.power_cut()
        self.wait_for_site(survivor)
        serial = self.renew(survivor)
        crashed.power_on()
        crashed.start_lb()
        wait_until(lambda: self.shared_serial() == serial, "the restarted node to receive the new certificate")
        monitoring.assert_healthy(self.nodes, self.client)

    def test_rules_and_their_change(self):
        self.assertEqual(self.status("http://example.com/admin"), 308)
        self.assertEqual(self.status("http://example.com/.well-known/acme-challenge/unknown"), 308)
        self.assertEqual(self.client.run("curl -fsS -H 'X-Forwarded-For: 10.0.0.8' https://example.com/client"),
                         self.client.address)
        self.assertEqual(self.administrator.run("curl -fsS https://example.com/admin"), "admin")
        spellings = {"/admin": 403, "/%61dmin": 403, "//admin": 403, "/x/../admin": 400, "/x/%2e%2e%2fadmin": 400}
        for path, status in spellings.items():
            self.assertEqual(self.client.run(f"curl -fsS --path-as-is http://{self.servers[0].address}:8080{path}"), "admin")
            self.assertEqual(self.status(f"https://example.com{path}"), status, path)
        for path, status in {"/ADMIN": 403, "/;/admin": 403, "/a%20b?next=//x": 200}.items():
            self.assertEqual(self.status(f"https://example.com{path}"), status, path)

        self.nodes[1].run(f"sed -i 's/src 10.0.0.8/& {self.client.address}/' /etc/haproxy/haproxy.cfg")
        self.nodes[1].run("lb cluster push /etc/haproxy/haproxy.cfg")
        self.assertEqual(self.status("https://example.com/admin"), 200)
        monitoring.assert_healthy(self.nodes, self.client)

    def test_queue_is_bounded(self):
        excess = 2 * MAX_QUEUE
        burst = self.client.start("curl --no-progress-meter --parallel --parallel-max 300 -w '%{stderr}%{http_code}\\n' "
                                  f"'https://example.com/slow/[1-{SERVER_SLOTS + excess}]' >/dev/null", log="burst")
        requests = [self.accept_slow_request() for _ in range(SERVER_SLOTS)]
        wait_until(lambda: self.client.log("burst").count("503") == excess, "the excess requests to be refused")
        for request in requests:
            respond(request)
        self.assertEqual((burst.wait(60), self.client.log("burst").count("200")), (0, SERVER_SLOTS))

        statistics = csv.DictReader(cluster.holder(self.nodes, VIP).run("lb ctl show stat").splitlines())
        longest = next(int(row["qmax"]) for row in statistics if row["svname"] == "BACKEND")
        # Several threads can pass the rule at once.
        self.assertIn(longest, range(1, MAX_QUEUE + 20))
        self.assertEqual(self.status("https://example.com/"), 200)


def respond(connection):
    connection.sendall(b"HTTP/1.0 200 OK\r\nContent-Length: 4\r\n\r\ndone")
