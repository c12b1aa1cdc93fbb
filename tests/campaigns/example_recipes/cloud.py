"""The scenarios that the recipes for clouds share. Each node reaches a simulated API on its loopback interface."""
import http.server
import os
import socketserver
import subprocess
import threading

import cluster
import monitoring
import page
import web_servers
from machines import wait_until

API_PORT = 5000
ENDPOINT = f"http://127.0.0.1:{API_PORT}"


class ApiHandler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        status, body = self.server.respond(self)
        if status:
            self.send_response_only(status)
            self.send_header("Content-Length", len(body))
            self.end_headers()
            self.wfile.write(body)

    do_GET = do_POST


class CloudPair:
    """A mixin for a LabTest, which must provide:

    - `recipe`, and `program`, the path of its notify program;
    - `settings(node)`, the variables for the program's configuration file;
    - `respond(request)` and `error(status)`, the API's responses as a status and a body;
    - `target()` and `assign(node)`, which read and change the node that has the address;
    - `url()`, at which a client reaches the site.
    """

    def install(self):
        # Statuses with which the next requests fail. None closes the connection without a response.
        self.failures = []
        self.is_api_down = False
        self.api = self.enterContext(socketserver.UnixStreamServer(str(self.directory / "api.sock"), ApiHandler))
        self.api.respond = self.respond_or_fail
        threading.Thread(target=self.api.serve_forever).start()
        self.addCleanup(self.api.shutdown)

        self.nodes = [self.machine("lb1", "10.0.0.5"), self.machine("lb2", "10.0.0.6")]
        install, create_secret, self.verification = page.commands(self.recipe)
        for node in self.nodes:
            node.run(install)
            self.configure(node, **self.settings(node))
            self.boot(node)
        self.nodes[0].run(create_secret)
        self.nodes[1].write("/etc/lb/secret", self.nodes[0].read("/etc/lb/secret"), 0o600)

    def configure(self, node, **settings):
        node.run(f"cat >>{self.program}.conf", input="".join(f"{name}={value}\n" for name, value in settings.items()))

    def boot(self, node):
        node.start(f"socat TCP-LISTEN:{API_PORT},bind=127.0.0.1,fork UNIX:{self.api.server_address}", log="api")
        wait_until(lambda: node.run(f"ss -Hltn sport = {API_PORT}"), "the API's endpoint")

    def respond_or_fail(self, request):
        if self.is_api_down:
            return self.error(503)
        return self.error(self.failures.pop(0)) if self.failures else self.respond(request)

    def start_cluster(self):
        """Returns the holder and the standby."""
        self.observer, _ = web_servers.start(self)
        for node in self.nodes:
            node.start_lb()
        self.assert_healthy()
        holder = cluster.holder(self.nodes)
        return holder, next(node for node in self.nodes if node is not holder)

    def serves(self, node):
        if self.target() is not node:
            return False
        response = subprocess.run(["curl", "-s", "-m", "10", "--noproxy", "*", self.url()], capture_output=True, text=True)
        return response.stdout == f"via {node.address}"

    def assert_healthy(self):
        wait_until(lambda: self.serves(cluster.holder(self.nodes)), "the holder to serve the address")
        monitoring.assert_healthy(self.nodes, self.observer)
        wait_until(lambda: cluster.holder(self.nodes).run(self.verification), "the page's checks to pass")

    def assert_fails(self, node, event, message):
        result = node.attempt([self.program, event])
        self.assertNotEqual(result.returncode, 0)
        self.assertIn(message, result.stderr)
        return result.returncode

    def test_crash_and_planned_move(self):
        first, second = self.start_cluster()
        first.power_cut()
        wait_until(lambda: self.serves(second), "the standby to take the address")
        first.power_on()
        self.boot(first)
        first.start_lb()
        self.assert_healthy()

        successor = cluster.planned_move(self.nodes)
        wait_until(lambda: self.serves(successor), "the successor to take the address")
        self.assert_healthy()

    def test_stray_assignment_and_api_outage(self):
        first, second = self.start_cluster()
        self.assign(second)
        wait_until(lambda: self.serves(first), "the holder to take the address back")

        self.is_api_down = True
        first.run("lb cluster maintenance on")
        with self.subTest("the status names the cause"):
            wait_until(lambda: "notify" in second.attempt("lb status").stdout, "a problem about the failed calls")
        wait_until(lambda: "simulated failure" in second.log("lb"), "the API's error in the log")
        self.assertTrue(self.serves(first))
        self.is_api_down = False
        wait_until(lambda: self.serves(second), "the move to complete")
        wait_until(lambda: "node-unhealthy" not in second.attempt("lb status").stdout, "the new holder to recover")
        first.run("lb cluster maintenance off")
        self.assert_healthy()

    def test_program_retries_and_verifies(self):
        first, second = self.nodes
        self.assert_fails(first, "verify", ", not ")
        self.failures = [None, 503]
        first.run([self.program, "acquired"])
        self.assertIs(self.target(), first)
        for event in "acquired", "released", "verify":
            first.run([self.program, event])
        self.assertEqual(self.assert_fails(second, "verify", ", not "), 1)
        self.failures = [403]
        self.assertEqual(self.assert_fails(first, "verify", "simulated failure"), os.EX_TEMPFAIL)
        self.failures = [403]
        self.assert_fails(second, "acquired", "simulated failure")
        self.assertIs(self.target(), first)
