"""Runs lb on one node or on three, and operates it as the manual describes."""

import contextlib
import os
import signal
import socket
import subprocess

from formats import raw
from lab import processes, sockets
from lab.waits import retry

# Only a failing run waits this long, in seconds.
TIMEOUT = 90

CERTIFICATE_PORT = 8443
CAS_PORT = 8444
CRLS_PORT = 8445

CONFIG = """\
global
    nbthread {threads}
    maxconn 50
    stats socket unix@admin.sock level admin cluster-write
{sharing}
defaults
    mode http
    timeout connect 90s
    timeout client 90s
    timeout server 90s
frontend site
    bind "$OWN:8080"
    bind "$OWN:8443" ssl crt certs/site.pem
    bind "$OWN:8444" ssl crt certs/site.pem verify required ca-file certs/cas.pem
    bind "$OWN:8445" ssl crt certs/site.pem verify required ca-file certs/issuers.pem crl-file certs/crls.pem
    http-request return status 403 hdr x-role %[hdr(x-user),map(maps/roles,none)] if {{ hdr(x-user) -f lists/banned }}
    http-request return hdr x-revision {revision} hdr x-role %[hdr(x-user),map(maps/roles,none)]
"""

CLUSTER = """\
cluster edge
    node lb1 {0}:7000
    node lb2 {1}:7000
    node lb3 {2}:7000
    data-dir data
    secret-file secret
    election-timeout 2s 4s
    heartbeat 500ms
"""


class Failure(Exception):
    """A difference between lb and the model."""


def wait(check, timeout=TIMEOUT):
    """Repeats `check` until it raises no error, and returns its result."""
    try:
        return retry(check, (Failure, OSError), timeout)
    except OSError as error:
        raise Failure(str(error)) from error


def exchange(address, request):
    return sockets.exchange(address, raw(request), TIMEOUT).decode(errors="surrogateescape").replace("\r\n", "\n")


class Node:
    def __init__(self, program, directory, address):
        self.program = program
        self.directory = directory
        self.address = address
        self.environment = {**os.environ, "OWN": address, "LB_CONFIG": str(directory / "haproxy.cfg")}
        self.log = directory.with_suffix(".log")
        self.process = None

    def start(self):
        master = self.directory / "master.sock"
        words = [self.program, "-W", "-db", "-L", self.directory.name, "-f", "haproxy.cfg", "-S", master]
        self.process = processes.spawn(words, self.log, cwd=self.directory, env=self.environment, process_group=0)

    def crash(self):
        if self.process is None:
            return
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        self.process = None
        wait(self.check_closed)

    def check_closed(self):
        """Fails while a killed worker, which can outlive its monitor, still has its sockets."""
        for port in 7000, 8080, CERTIFICATE_PORT, CAS_PORT, CRLS_PORT:
            socket.create_server((self.address, port)).close()

    def command(self, line, name="admin.sock"):
        return exchange(self.directory / name, line + "\n")

    def get(self, user: str = "anybody") -> str:
        return exchange((self.address, 8080), f"GET / HTTP/1.0\r\nx-user: {user}\r\n\r\n")

    def spawn(self, *words):
        """Starts `lb cluster` with these arguments."""
        return subprocess.Popen(
            [self.program, "cluster", *words], cwd=self.directory, env=self.environment,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace",
        )
