"""examples/recipes/aws, with the AWS CLI against moto. The credentials are dummies, and metadata look-ups are off."""
import contextlib
import http.client
import subprocess
import sys
from urllib.parse import urlencode
from xml.etree import ElementTree

import cloud
from machines import COUNTERPARTS, LabTest, require, wait_until

MOTO_PORT = 5001
REGION = "eu-central-1"
ENVIRONMENT = {"AWS_ACCESS_KEY_ID": "dummy", "AWS_SECRET_ACCESS_KEY": "dummy", "AWS_EC2_METADATA_DISABLED": "true"}


def moto(body, headers):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", MOTO_PORT, timeout=120)) as connection:
        connection.request("POST", "/", body, headers)
        response = connection.getresponse()
        return response.status, response.read()


def ec2(action, field, **parameters):
    """Calls moto, which reads the service and the region from the credential's scope. Returns one field."""
    status, body = moto(urlencode({"Action": action, "Version": "2016-11-15", **parameters}), {
        "Authorization": f"AWS4-HMAC-SHA256 Credential=dummy/20250101/{REGION}/ec2/aws4_request, Signature=0",
        "Content-Type": "application/x-www-form-urlencoded",
    })
    assert status == 200, body
    return ElementTree.fromstring(body).findtext(f".//{{*}}{field}")


class Aws(cloud.CloudPair, LabTest):
    recipe = "aws"
    program = "/etc/lb/elastic-ip"

    @classmethod
    def setUpClass(cls):
        for program in "nginx", "/usr/bin/aws", COUNTERPARTS / "aws/bin/moto_server":
            require(program, cls.recipe)
        server = subprocess.Popen([sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(MOTO_PORT)],
                                  env=ENVIRONMENT | {"PYTHONPATH": COUNTERPARTS / "aws", "HOME": "/nonexistent"},
                                  stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        cls.addClassCleanup(server.wait)
        cls.addClassCleanup(server.kill)

    def setUp(self):
        vpc = wait_until(lambda: ec2("CreateVpc", "vpcId", CidrBlock="10.0.0.0/16"), "moto")
        subnet = ec2("CreateSubnet", "subnetId", VpcId=vpc, CidrBlock="10.0.0.0/24")
        self.interfaces = {name: ec2("CreateNetworkInterface", "networkInterfaceId", SubnetId=subnet) for name in ("lb1", "lb2")}
        self.allocation = ec2("AllocateAddress", "allocationId", Domain="vpc")
        # Number of coming reads that do not show the association yet.
        self.stale_reads = 0
        self.install()

    def settings(self, node):
        return ENVIRONMENT | {"ENDPOINT": cloud.ENDPOINT, "PATH": "/usr/bin:/bin",
                              "ALLOCATION_ID": self.allocation, "INTERFACE_ID": self.interfaces[node.name]}

    def respond(self, request):
        if self.stale_reads and b"DescribeAddresses" in request.body:
            self.stale_reads -= 1
            return 200, b"<DescribeAddressesResponse><addressesSet><item/></addressesSet></DescribeAddressesResponse>"
        return moto(request.body, dict(request.headers))

    def error(self, status):
        code = "RequestLimitExceeded" if status == 503 else "UnauthorizedOperation"
        error = f"<Error><Code>{code}</Code><Message>simulated failure</Message></Error>"
        return status, f"<Response><Errors>{error}</Errors></Response>".encode()

    def target(self):
        interface = ec2("DescribeAddresses", "networkInterfaceId", **{"AllocationId.1": self.allocation})
        return next((node for node in self.nodes if self.interfaces[node.name] == interface), None)

    def assign(self, node):
        ec2("AssociateAddress", "associationId", AllocationId=self.allocation,
            NetworkInterfaceId=self.interfaces[node.name], AllowReassociation="true")

    def url(self):
        """Translates the Elastic IP to a private address, as the VPC's gateway does."""
        return f"http://{self.target().address}/"

    def test_stale_reads_and_wrong_allocation(self):
        first, second = self.nodes
        self.stale_reads = 1
        first.run([self.program, "acquired"])
        self.assertEqual(self.stale_reads, 0)
        self.stale_reads = 4
        self.assert_fails(first, "acquired", "is associated with None")
        self.configure(second, ALLOCATION_ID="eipalloc-0")
        self.assert_fails(second, "acquired", "InvalidAllocationID.NotFound")
