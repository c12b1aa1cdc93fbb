"""Features that cost CPU time per request: the client, and the loads that cross each protocol."""
import contextlib
import socket
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from pathlib import Path

from lab.waits import until
from loads import TIMEOUT, Failure, encode, fetch, h2load
from processes import LOAD_CPU, TARGET, start
from records import masked
from scenarios import BROWSER, CLOSE, LOG_PORT, NO_RESUMPTION, SITE, TLS_SERVER

from .balancing import ALGORITHMS
from .feature import Feature, Program, Subject, numbered, spent_on, write
from .proxy import ORIGIN, TRAFFIC_PORT, Proxy

CONNECTIONS, STREAMS = 8, 4
TCP_PORT, TLS_PORT, HELPER_PORT = 81, 443, 9000
BACKEND = "default_backend app\nbackend app\n"
SERVER = f"server s {ORIGIN}:80"
FORWARD = BACKEND + SERVER
TCP_PROXY = f"listen relay\nmode tcp\nbind HOST:{TCP_PORT}\n"
TLS_BIND = f"bind HOST:{TLS_PORT} ssl crt site.pem curves X25519:P-256"
# The body of the server's default response, which continues with the request's X-Result.
BODY = "a" * 61
OK = "200 "


@dataclass(frozen=True)
class Traffic:
    """A request, and the lines that continue the frontend `site`. `expected` is a part of the response or the log line."""

    rules: str
    expected: str
    path: str = "/"
    headers: tuple[str, ...] = ()
    body: str = ""
    settings: str = ""
    files: dict[str, str] = field(default_factory=dict)
    port: int = TRAFFIC_PORT
    is_http2: bool = False
    # "udp" or "stdout", if the answer is the log line.
    log: str = ""
    # A program that listens on HELPER_PORT of the proxy's address, for which HOST stands.
    helper: tuple[str, ...] = ()
    # With more than one, the timed requests append varying numbers below this to the path.
    paths: int = 1


class Client:
    """Sends the request of a load to one proxy."""

    def __init__(self, stack: contextlib.ExitStack, proxy: Proxy, load: Traffic) -> None:
        self.proxy, self.load = proxy, load
        self.log = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        self.log.bind((proxy.host, LOG_PORT))
        self.body_size: int | None = None
        url = f"{'https' if load.port == TLS_PORT else 'http'}://{proxy.host}:{load.port}{load.path}"
        self.urls = f"{proxy.host}.urls"
        write({self.urls: numbered(f"{url}#", load.paths) if load.paths > 1 else url, "body": load.body})

    def respond(self) -> str:
        load = self.load
        request = encode(load.path, load.headers, len(load.body)).partition(b"\r\n\r\n")[0] + f"\r\n\r\n{load.body}".encode()
        status, headers, body = fetch((self.proxy.host, load.port), load.port == TLS_PORT, request)
        if "content-encoding" not in dict(headers):
            self.body_size = len(body)
        return f"{status} " + "".join(f"{name}: {value}\n" for name, value in headers) + body.decode("latin-1")

    def log_line(self) -> str:
        self.proxy.wait()
        if self.load.log == "udp":
            self.log.setblocking(False)
            with contextlib.suppress(BlockingIOError):
                while True:
                    self.log.recv(1)
            self.respond()
            self.log.settimeout(TIMEOUT)
            return self.log.recv(65536).decode("latin-1")
        with self.proxy.output.open() as output:
            output.seek(0, 2)
            self.respond()
            if not until(lambda: self.proxy.output.stat().st_size > output.tell(), TIMEOUT):
                raise Failure("a request has no log line")
            return output.readline()

    def answer(self) -> str:
        return masked(self.log_line()) if self.load.log else self.respond()

    def send(self, count: int) -> None:
        load = self.load
        options = [f"-c{CONNECTIONS}", f"-m{STREAMS}" if load.is_http2 else "--h1", "-H:authority: a.test", f"-i{self.urls}"]
        options += [f"-H{header}" for header in load.headers]
        if load.body:
            options.append("-dbody")
        h2load(count, *options, body_size=self.body_size if load.paths == 1 else None)


def traffic(unit: str, size: int, build: Callable[[int], Traffic]) -> Feature:
    def begin(stack: contextlib.ExitStack, program: Program, size: int) -> Subject:
        load = build(size)
        write({name.replace("HOST", program.host): text.replace("HOST", program.host) for name, text in load.files.items()})
        if load.helper:
            start(stack, LOAD_CPU, HELPER_PORT, *(word.replace("HOST", program.host) for word in load.helper), host=program.host)
        proxy = program.start(stack, load.rules, load.settings)
        client = Client(stack, proxy, load)
        # The first request fills the cache or the table, so that all answers are equal.
        client.respond()
        return Subject(lambda count: spent_on(proxy, lambda: client.send(count)), client.answer, load.expected,
                       CONNECTIONS * STREAMS, proxy.pid)

    return Feature(unit, size, begin)


def many_headers(count: int) -> tuple[str, ...]:
    return tuple(f"X-Field-{n}: {'v' * 40}" for n in range(count))


def cookies(count: int) -> tuple[str, ...]:
    return (f"Cookie: {numbered('c#=abcdefghijklmnopqrstuvwxyz; ', count, '')}session=1; last=1",)


def over_tls(load: Traffic) -> Traffic:
    return replace(load, rules=f"{TLS_BIND}\n{load.rules}", port=TLS_PORT)


def download(kilobytes: int, rules: str = FORWARD) -> Traffic:
    return Traffic(rules, f"content-length: {kilobytes}000", f"/files/{kilobytes}k")


def site(count: int) -> Traffic:
    # The test for TLS would redirect the other protocols.
    rules = SITE.replace("unless { ssl_fc }", "if { path /secure }").replace("server s ORIGIN:80", FORWARD, 1)
    return Traffic(rules.replace("ORIGIN", ORIGIN), "x-frame-options: DENY", headers=BROWSER + many_headers(count))


def compressed(algorithm: str, kilobytes: int) -> Traffic:
    rules = f"compression algo {algorithm}\n{FORWARD}"
    return Traffic(rules, f"content-encoding: {algorithm}", f"/files/{kilobytes}k", (f"Accept-Encoding: {algorithm}",))


def cached(kilobytes: int, options: str = "") -> Traffic:
    rules = f"""http-after-response set-header x-hit %[res.cache_hit]
{BACKEND}http-request cache-use c
http-response cache-store c
{SERVER}
cache c
total-max-size 200
max-object-size 200000
max-age 600
{options}"""
    return replace(download(kilobytes, rules), expected="x-hit: 1")


def balanced(lines: str, servers: int) -> Traffic:
    return Traffic(f"{BACKEND}{lines}\nserver-template s {servers} {ORIGIN}:80", BODY, paths=100)


def log_format(item: str, count: int, options: str = "") -> str:
    return 'log-format "' + options + numbered(item, count, " ") + '"'


def logged(target: str, line: str, expected: str, count: int) -> Traffic:
    address = f"HOST:{LOG_PORT} len 8192" if target == "udp" else "stdout len 8192 format raw"
    rules = f"log {address} local0\n{line}\nhttp-request return status 200"
    return Traffic(rules, expected, f"/{'p' * count}", BROWSER, log=target)


def tcp(rules: str) -> Traffic:
    return Traffic(f"{TCP_PROXY}{rules}\n{SERVER}", BODY, headers=CLOSE, port=TCP_PORT)


def spoe(arguments: int) -> Traffic:
    agent = f"""import logging
from haproxyspoa.payloads.ack import AckPayload
from haproxyspoa.spoa_server import SpoaServer
logging.disable()
agent = SpoaServer()
@agent.handler("m")
async def count(**arguments): return AckPayload().set_txn_var("v", len(arguments))
agent.run(host="HOST", port={HELPER_PORT})
"""
    engine = f"""[e]
spoe-agent a
messages m
timeout processing 10s
use-backend agents
spoe-message m
args {numbered("a#=path", arguments, " ")}
event on-frontend-http-request
"""
    rules = f"""filter spoe engine e config spoe.conf
http-request return status 200 if {{ var(txn.a.v) -m int {arguments} }}
backend agents
mode spop
server a HOST:{HELPER_PORT}"""
    return Traffic(rules, OK, files={"HOST.py": agent, "spoe.conf": engine},
                   helper=(str(TARGET / "counterparts/bin/spoa-python"), "HOST.py"))


def fastcgi(kilobytes: int) -> Traffic:
    pool = f"[global]\nerror_log = /dev/null\n[www]\nlisten = HOST:{HELPER_PORT}\npm = static\npm.max_children = {CONNECTIONS + 2}\n"
    rules = f"""{BACKEND}use-fcgi-app php
server s HOST:{HELPER_PORT} proto fcgi maxconn {CONNECTIONS}
fcgi-app php
docroot {Path.cwd()}
index index.php"""
    # Without a length, the framing would depend on how much of the response arrives with its head.
    script = f"<?php header('Content-Length: {kilobytes}000'); echo str_repeat('x', {kilobytes}000);"
    return Traffic(rules, "x" * 1000 * kilobytes,
                   files={"HOST.fpm": pool, "index.php": script},
                   helper=(str(TARGET / "counterparts/bin/php-fpm"), "-F", "-R", "-n", "-y", str(Path("HOST.fpm").absolute())))


PROTOCOLS: dict[str, Callable[[Traffic], Traffic]] = {
    "http1": lambda load: load,
    "http2": lambda load: replace(load, is_http2=True),
    "tls": over_tls,
    "http2-tls": lambda load: over_tls(replace(load, is_http2=True)),
}
MESSAGES: dict[str, tuple[str, int, Callable[[int], Traffic]]] = {
    "download": ("KB", 10, download),
    "upload": ("KB", 10, lambda n: Traffic(FORWARD, f"{BODY}{n}000", "/upload", body="u" * 1000 * n)),
    "site": ("further headers", 7, site),
}
SERVER_PROTOCOLS = {"http2": f"server s {ORIGIN}:81 proto h2", "tls": TLS_SERVER.replace("ORIGIN", ORIGIN),
                    "proxy-protocol": f"server s {ORIGIN}:82 send-proxy-v2"}
FIELDS = "%ci %ft %b %ST %HM %HU %HV %ts"

FEATURES = {
    f"{protocol}-{name}": traffic(unit, size, lambda n, over=over, build=build: over(build(n)))
    for protocol, over in PROTOCOLS.items() for name, (unit, size, build) in MESSAGES.items()
} | {
    f"server-{name}": traffic("KB", 10, lambda n, line=line: download(n, BACKEND + line))
    for name, line in SERVER_PROTOCOLS.items()
} | {
    f"balance-{name}": traffic("servers", 100, lambda n, one=one: balanced(one.lines, n))
    for name, one in ALGORITHMS.items() if one.is_in_haproxy
} | {
    "tls-handshake": traffic("names", 100, lambda n: Traffic(
        f"bind HOST:{TLS_PORT} ssl crt-list names curves X25519:P-256\n{FORWARD}", BODY, headers=CLOSE, port=TLS_PORT,
        settings=NO_RESUMPTION, files={"names": numbered("site.pem site#.test", n) + "\n"})),
    "tcp-download": traffic("KB", 10, lambda n: replace(download(n, TCP_PROXY + SERVER), port=TCP_PORT)),
    "tcp-connection-rules": traffic("rules", 20, lambda n: tcp(numbered("tcp-request connection reject if { src 10.0.#.0/24 }", n))),
    "tcp-content-rules": traffic("rules", 20, lambda n: tcp(
        "tcp-request inspect-delay 5s\n" + numbered("tcp-request content reject if { req.payload(0,10) -m sub bad# }", n))),
    "cookie-persistence": traffic("servers", 100, lambda n: Traffic(
        f"{BACKEND}cookie id insert indirect\n" + numbered(f"server s# {ORIGIN}:80 cookie s#", n), BODY,
        headers=(f"Cookie: id=s{n - 1}",))),
    "stick-on": traffic("keys", 1000, lambda n: replace(
        balanced("stick-table type string size 100k expire 1h\nstick on path", 4), paths=n)),
    "queue": traffic("KB", 10, lambda n: download(n, f"{FORWARD} maxconn 2")),
    "retry-buffer": traffic("KB", 1, lambda n: Traffic(
        f"{BACKEND}retry-on all-retryable-errors\n{SERVER}", f"{BODY}{n}000", "/upload", body="u" * 1000 * n)),
    "bandwidth-limit": traffic("KB", 10, lambda n: download(
        n, f"filter bwlim-out out default-limit 1g default-period 1s\nhttp-response set-bandwidth-limit out\n{FORWARD}")),
    "compress-gzip": traffic("KB", 10, lambda n: compressed("gzip", n)),
    "compress-deflate": traffic("KB", 10, lambda n: compressed("deflate", n)),
    "cache-hit": traffic("KB", 10, cached),
    "cache-objects": traffic("objects", 100, lambda n: replace(cached(10), path="/files/10k?", paths=n)),
    # The origin's files have no lifetime, so lb would not store them for a request with a cookie.
    "cache-vary": traffic("KB", 10, lambda n: replace(
        cached(n, "process-vary on"), headers=tuple(line for line in BROWSER if not line.startswith("Cookie:")))),
    "log-http": traffic("bytes of path", 100, lambda n: logged("udp", "option httplog", '"GET /ppp', n)),
    "log-stdout": traffic("bytes of path", 100, lambda n: logged("stdout", "option httplog", '"GET /ppp', n)),
    "log-fields": traffic("times 8 fields", 2, lambda n: logged("udp", log_format(FIELDS, n), "200 GET /p", 10)),
    "log-escaped": traffic("bytes of path", 100, lambda n: logged("udp", 'log-format "%{+Q,+E}r %{+Q,+E}HU"', '"GET /ppp', n)),
    "log-json": traffic("fields", 5, lambda n: logged("udp", log_format("%(f#)HU", n, "%{+json}o "), '"f0": "/p', 40)),
    "log-cbor": traffic("fields", 5, lambda n: logged("udp", log_format("%(f#)ST", n, "%{+cbor}o "), "BF626630", 40)),
    "spoe": traffic("arguments", 2, spoe),
    "fastcgi": traffic("KB", 1, fastcgi),
}
