"""Machines on one LAN, on which the recipes' files run at their real paths.

    class Site(LabTest):
        def test_failover(self):
            nodes = [self.machine("lb1", "10.0.0.1"), self.machine("lb2", "10.0.0.2")]
            nodes[0].install(RECIPES / "site/haproxy.cfg", "/etc/haproxy/haproxy.cfg")
            cluster.form(nodes, "--pair --vip 10.0.0.100")
            monitoring.assert_healthy(nodes, self.machine("client", "10.0.0.9"))
            cluster.holder(nodes, "10.0.0.100").power_cut()

The test's own process is the LAN's gateway, so it can also open sockets to the machines.
"""
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from lab import ROOT, waits
from lab.namespaces import ip, signal_members
from lab.processes import spawn

if "LAB_DIRECTORY" not in os.environ:
    sys.exit("These tests change the network. Start them with tests/campaigns/example_recipes/run.")

HERE = Path(__file__).resolve().parent
RECIPES = ROOT / "examples/recipes"
COUNTERPARTS = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "counterparts"
SHOWN_LOG_LINES = 40


def wait_until(condition, what, timeout=120, interval=0.5):
    """Returns the first true result of `condition`. An AssertionError or OSError counts as false."""
    return waits.wait_until(condition, what, timeout, interval, backoff=0, ignoring=(AssertionError, OSError))


def require(program, recipe):
    """Returns the path of a program, or fails with the command that installs it."""
    path = shutil.which(program)
    assert path, f"{program} is missing; run tests/campaigns/example_recipes/install/{recipe}"
    return path


class Machine:
    """A host with its own eth0, host name, /etc, /opt, /run, /srv, /usr, /var and $HOME. /tmp is shared.

    A command is a line for bash, or a list of arguments. It receives only the variables in `environment`.
    """

    def __init__(self, name, address, gateway, directory):
        self.name = name
        self.address = address
        self.gateway = gateway
        self.disk = directory / name
        self.logs = self.disk / "logs"
        self.logs.mkdir(parents=True)
        self.environment = {
            "PATH": f"/usr/local/sbin:/usr/sbin:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(self.disk / "home"),
            "LANG": "C.UTF-8",
            "PYTHONDONTWRITEBYTECODE": "1",
        }
        # The first process keeps the namespaces alive.
        self._processes = []

    def __repr__(self):
        return self.name

    @property
    def is_on(self):
        return bool(self._processes)

    @property
    def pid(self):
        """A process in the machine's namespaces."""
        assert self.is_on, f"{self} is powered off"
        return self._processes[0].pid

    def power_on(self):
        """Boots with the files of the last run, an empty /run and a new network stack. Starts only syslog."""
        assert not self.is_on, f"{self} is already running"
        boot = subprocess.Popen(["unshare", "--net", "--uts", "--ipc", "--mount", HERE / "boot", self.name, self.disk],
                                stdout=subprocess.PIPE)
        with boot.stdout:
            assert boot.stdout.readline() == b"ready\n", f"{self} did not boot"
        self._processes.append(boot)
        mac = "02:00:" + socket.inet_aton(self.address).hex(":")
        ip(f"link add name p-{self} up master lan type veth peer name eth0 address {mac} netns {self.pid}")
        self.run(f"ip address add {self.address}/24 dev eth0; ip link set eth0 up; ip route add default via {self.gateway}")
        self.start("socat -u UNIX-RECV:/run/syslog.sock,mode=666 -", log="syslog")
        wait_until(self.path("/run/syslog.sock").exists, "the syslog socket", interval=0.05)
        self.run("touch /var/lib/haproxy/dev/log; mount --bind /run/syslog.sock /var/lib/haproxy/dev/log")

    def power_cut(self):
        """Unplugs the machine and then kills its processes, so that no FIN or RST leaves it."""
        ip(f"link set p-{self} nomaster")
        with open(f"/proc/{self.pid}/ns/net") as namespace:
            wait_until(lambda: not signal_members(namespace.fileno(), signal.SIGKILL), f"the end of {self}", interval=0.05)
            ip(f"link delete p-{self}")
        while self._processes:
            process = self._processes.pop()
            process.kill()
            process.wait()

    def path(self, path):
        """Returns the path at which the test reaches a file of the running machine."""
        return Path(f"/proc/{self.pid}/root{path}")

    def read(self, path):
        return self.path(path).read_text()

    def write(self, path, text, mode=0o644):
        self.run(["install", "-D", "-m", f"{mode:o}", "/dev/stdin", path], input=text)

    def install(self, source, path, mode=0o644):
        self.run(["install", "-D", "-m", f"{mode:o}", source, path])

    def command(self, command, user=None):
        """Returns the arguments that run `command` on this machine, in its home directory."""
        if isinstance(command, str):
            command = ["bash", "-e", "-o", "pipefail", "-c", command]
        if user:
            command = ["setpriv", "--reuid", user, "--regid", user, "--init-groups", *command]
        enter = ["nsenter", "--target", self.pid, "--net", "--uts", "--ipc", "--mount", "env", "-C", self.disk / "home"]
        return [str(word) for word in (*enter, *command)]

    def attempt(self, command, *, input="", env=None, user=None, timeout=120):
        """Runs a command and returns its CompletedProcess, whatever the exit code."""
        # A daemon would keep a pipe open.
        with tempfile.TemporaryFile("a+") as stdout, tempfile.TemporaryFile("a+") as stderr:
            result = subprocess.run(["timeout", "-k", "5", str(timeout), *self.command(command, user)], text=True,
                                    input=input, stdout=stdout, stderr=stderr, env=self.environment | (env or {}))
            stdout.seek(0)
            stderr.seek(0)
            return subprocess.CompletedProcess(command, result.returncode, stdout.read(), stderr.read())

    def run(self, command, **options):
        """Runs a command that must succeed, and returns its stripped standard output."""
        result = self.attempt(command, **options)
        assert result.returncode == 0, f"{self}: {command}: exit code {result.returncode}\n{result.stdout}{result.stderr}"
        return result.stdout.strip()

    def start(self, command, *, log, env=None, user=None):
        """Starts a command in the background, and returns its Popen. A failed test prints the end of the log."""
        process = spawn(self.command(command, user), self.logs / log, env=self.environment | (env or {}), start_new_session=True)
        self._processes.append(process)
        return process

    def log(self, name):
        return (self.logs / name).read_text(errors="replace")

    def start_lb(self, env=None):
        """Starts lb with the command, variables and capabilities of lb.service, and waits until it is ready."""
        variables = dict(word.split("=", 1) for word in unit_setting("Environment"))
        variables["NOTIFY_SOCKET"] = "/run/lb-notify.sock"
        capabilities = ",".join(name.replace("CAP_", "+").lower() for name in unit_setting("CapabilityBoundingSet"))
        script = ("set -a; [ ! -f /etc/default/lb ] || . /etc/default/lb; cd /; "
                  f"exec setpriv --no-new-privs --bounding-set=-all,{capabilities} {' '.join(unit_setting('ExecStart'))}")
        self.run("mkdir -p /run/haproxy")
        notifications = self.path(variables["NOTIFY_SOCKET"])
        if not notifications.exists():
            self.start("socat -u UNIX-RECV:$NOTIFY_SOCKET -", log="sd_notify", env=variables)
            wait_until(notifications.exists, "the notification socket", interval=0.05)
        (self.logs / "sd_notify").write_text("")
        process = self.start(script, log="lb", env=variables | (env or {}))
        wait_until(lambda: process.poll() is not None or "READY=1" in self.log("sd_notify"), f"lb on {self}", interval=0.1)
        assert process.poll() is None, f"lb did not start on {self}:\n{self.log('lb')}"
        return process


def unit_setting(name):
    """Returns the words of all lines of lb.service that set `name`."""
    settings = (line.partition("=") for line in (ROOT / "packaging/shipped/lb.service").read_text().splitlines())
    return [word for key, _, value in settings if key == name for word in shlex.split(value)]


class LabTest(unittest.TestCase):
    """A test with a LAN of its own: the /24 of `gateway`. All machines can access `self.directory`."""

    gateway = "10.0.0.254"

    def machine(self, name, address):
        machine = Machine(name, address, self.gateway, self.directory)
        self._machines.append(machine)
        machine.power_on()
        return machine

    def run(self, result):
        self._machines = []
        self.directory = Path(tempfile.mkdtemp(dir=os.environ["LAB_DIRECTORY"]))
        self.directory.chmod(0o755)
        ip("link add name lan address 02:00:00:00:00:01 up type bridge mcast_snooping 0")
        ip(f"address add {self.gateway}/24 dev lan")
        earlier_failures = len(result.failures + result.errors)
        try:
            return super().run(result)
        finally:
            if len(result.failures + result.errors) > earlier_failures:
                self.print_logs()
            for machine in self._machines:
                if machine.is_on:
                    machine.power_cut()
            ip("link delete lan")

    def print_logs(self):
        for machine in self._machines:
            for log in sorted(machine.logs.iterdir()):
                if lines := machine.log(log.name).splitlines()[-SHOWN_LOG_LINES:]:
                    print(f"--- {machine}: {log.name}", *lines, sep="\n", file=sys.stderr)
