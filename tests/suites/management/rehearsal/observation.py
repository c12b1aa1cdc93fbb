"""Observes a running lb with a client and mock servers, and compares that with `lb explain`."""
import collections
import contextlib
import json
import os
import re
import subprocess
import sys
import threading

from lab import http1, sockets
from lab.messages import Message

LB = os.path.abspath(sys.argv[1])
TIMEOUT = 30
# These describe one connection or its framing.
HOP_HEADERS = ("connection", "content-length", "transfer-encoding")
# Marks an answer about a counter that the request reads, but that only other requests raise.
OTHER_TRAFFIC = "other traffic has raised"
totals = collections.Counter()


class Server:
    """A mock that records the request in `seen`, and sends `response`."""
    seen, response = {}, {}

    def __init__(self, host, name):
        self.name = name
        self.address = "%s:%d" % sockets.serve((host, 0), self.serve)

    def serve(self, connection):
        with connection.makefile("rb") as reader, contextlib.suppress(ValueError):
            while first := reader.peek(1)[:1]:
                if first == b"\x16":
                    return Server.seen.update(server=self.name)
                request = http1.read_message(reader)
                method, path, _ = request.line.split()
                Server.seen.update(server=self.name, method=method, path=path, request_headers=lines(request.headers))
                head = [f"HTTP/1.1 {self.response['status']} OK", "content-length: 0", *self.response["headers"]]
                connection.sendall("\r\n".join(head + ["", ""]).encode())


def lines(headers):
    return [f"{name.lower()}: {value.strip()}" for name, value in headers if name.lower() not in HOP_HEADERS]


def observe(request):
    """Sends a request, which has the form of a test case, and returns what both sides have received."""
    scheme, host, port, path = re.fullmatch(r"(\w+)://([^/]*):(\d+)(.*)", request["url"]).groups()
    Server.seen, Server.response = {}, request["response"]
    headers = [line.split(": ", 1) for line in request["headers"]]
    sent = Message(f"{request['method']} {path} HTTP/1.1", headers, request.get("body", "").encode())
    with contextlib.suppress(OSError):
        stream = sockets.connect((request["destination"], int(port)), TIMEOUT, request["source"])
        if scheme == "https":
            stream = sockets.shared_tls_context().wrap_socket(stream, server_hostname=host)
        with http1.Http1(stream) as client:
            response = client.exchange(sent)
        Server.seen.update(status=int(response.status), response_headers=lines(response.headers))
        Server.seen.update(body=response.body.decode(errors="replace"))
    return dict(Server.seen)


@contextlib.contextmanager
def running(file):
    with subprocess.Popen([LB, "-W", "-db", "-f", file], stdout=subprocess.DEVNULL,
                          stderr=subprocess.PIPE, text=True, errors="replace") as process:
        try:
            messages = ""
            while "Loading success" not in (line := process.stderr.readline()):
                messages += line
                if not line:
                    raise ChildProcessError(messages)
            threading.Thread(target=process.stderr.read, daemon=True).start()
            yield
        finally:
            process.terminate()


def lb(*words):
    return subprocess.run([LB, *words], capture_output=True, text=True, errors="replace")


def report(name, request, differences):
    totals["comparisons"] += 1
    if differences:
        totals["disagreements"] += 1
        print(name, request, *differences, sep="\n    ", flush=True)


def explain(file, request, seen, supplied=()):
    """Lists the differences between `lb explain` and an observation."""
    words = [f"--src={request['source']}", f"--dst={request['destination']}", "-X", request["method"]]
    words += [f"--header={line}" for line in request["headers"]] + [f"--status={request['response']['status']}"]
    words += [f"--response-header={line}" for line in request["response"]["headers"]]
    words += [f"--via={request['source']}"]
    words += ["-d", request["body"]] if "body" in request else []
    words += [f"--assume={name}={value}" for name, value in request.get("assume", {}).items()]
    done = lb("explain", "--json", "-f", file, *words, *supplied, request["url"])
    if done.returncode:
        return [done.stderr]
    result = json.loads(done.stdout)
    totals["unknown answers"] += bool(result["unknown"])
    servers = [f"{result['backend']}/{server.split()[0]}" for server in result["servers"]] or [None]
    assumed = " ".join(f"{one['name']} {one['text']}" for one in result["assumptions"])
    if "the client connects to" in assumed:
        return totals.update(["skipped for a declared choice of listeners"])
    if OTHER_TRAFFIC in assumed:
        return totals.update(["answers that assume other traffic"])
    if len(servers) > 1 and seen.get("server") in servers and not supplied:
        others = [f"--assume=srv_is_up({server})=0" for server in servers if server != seen["server"]]
        return explain(file, request, seen, others)
    # A TLS client cannot read a cleartext 400.
    if result["reason"].startswith("The client speaks TLS"):
        result["status"] = None
    predicted = {"server": " or ".join(filter(None, servers)) or None}
    # A TCP session has a server, but no messages.
    if result["status"] or not result["server"]:
        predicted["status"] = result["status"]
    if result["status"] and not result["service"]:
        predicted["response_headers"] = lines(line.split(":", 1) for line in result["response_headers"])
        predicted["body"] = result["response_body"]
    if result["forwarded"]:
        predicted["method"], predicted["path"] = result["forwarded"][0].split()
        predicted["request_headers"] = lines(line.split(":", 1) for line in result["forwarded"][1:])
    if re.search(r"\b(rand|uuid|date|example value)\b", assumed):
        totals["without header values that are declared random"] += 1
        for side in predicted, seen:
            side |= {key: [line.split(":")[0] for line in side[key]] for key in side if key.endswith("headers")}
    differences = [f"{key}: {value!r}, but really {seen.get(key)!r}" for key, value in predicted.items()
                   if value != seen.get(key)]
    return differences and differences + [f"assumed: {result['assumptions']}"]


def make_request(url, method, headers, source, destination, response):
    request = dict(url=url, method=method, headers=headers, source=source, destination=destination, response=response)
    if method == "POST":
        request.update(body="q=one", headers=headers + ["content-type: text/plain", "content-length: 5"])
    return request
