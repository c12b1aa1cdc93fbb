"""examples/recipes/hetzner, against a mock of the three API calls that it uses."""
import json
import re

import cloud
from lab.namespaces import ip
from machines import LabTest, require

FLOATING_IP = "203.0.113.10"
FLOATING_IP_ID = 4711
SERVER_IDS = {"lb1": 101, "lb2": 102}
TOKEN = "dummy-token"


class Hetzner(cloud.CloudPair, LabTest):
    recipe = "hetzner"
    program = "/etc/lb/floating-ip"

    def setUp(self):
        for program in "nginx", "jq":
            require(program, self.recipe)
        self.assigned = None
        # The node of each assignment, by action ID. An action finishes when it is polled.
        self.actions = []
        self.action_result = "success"
        self.install()

    def settings(self, node):
        return {"ENDPOINT": f"{cloud.ENDPOINT}/v1", "TOKEN": TOKEN,
                "FLOATING_IP_ID": FLOATING_IP_ID, "SERVER_ID": SERVER_IDS[node.name]}

    def boot(self, node):
        super().boot(node)
        node.run(node.read("/etc/systemd/system/lb.service.d/address.conf").split("ExecStartPre=+")[1])

    def respond(self, request):
        if request.headers["Authorization"] != f"Bearer {TOKEN}":
            return self.error(401)
        call = f"{request.command} {request.path}"
        if call == f"GET /v1/floating_ips/{FLOATING_IP_ID}":
            server = self.assigned and SERVER_IDS[self.assigned.name]
            return response(200, floating_ip={"id": FLOATING_IP_ID, "ip": FLOATING_IP, "server": server})
        if call == f"POST /v1/floating_ips/{FLOATING_IP_ID}/actions/assign":
            if request.headers["Content-Type"] != "application/json":
                return self.error(400)
            server = json.loads(request.body)["server"]
            self.actions.append(next(node for node in self.nodes if SERVER_IDS[node.name] == server))
            return response(201, action={"id": len(self.actions) - 1, "status": "running"})
        if match := re.fullmatch(r"GET /v1/actions/(\d+)", call):
            if self.action_result == "success":
                self.assign(self.actions[int(match[1])])
            return response(200, action={"id": int(match[1]), "status": self.action_result})
        return self.error(404)

    def error(self, status):
        return response(status, error={"message": "simulated failure"})

    def target(self):
        return self.assigned

    def assign(self, node):
        ip(f"route replace {FLOATING_IP} via {node.address}")
        self.assigned = node

    def url(self):
        return f"http://{FLOATING_IP}/"

    def test_lock_rate_limit_failed_action_and_wrong_token(self):
        first, second = self.nodes
        self.failures = [423, 429]
        first.run([self.program, "acquired"])
        self.action_result = "error"
        self.assert_fails(second, "acquired", "the assignment failed")
        self.configure(second, TOKEN="wrong")
        self.assert_fails(second, "acquired", "status 401")
        self.assertIs(self.target(), first)


def response(status, **members):
    return status, json.dumps(members).encode()
