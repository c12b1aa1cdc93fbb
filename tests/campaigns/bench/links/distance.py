"""Response and transfer times with a distant client or server."""
import contextlib
import functools
import itertools
import json
import statistics
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from comparison import HAPROXY, Results, Settings
from loads import TIMEOUT
from processes import LOAD_CPU, scaled, start
from scenarios import TLS_SERVER, Scenario

from .rounds import FAILED, SERVED, SLOWEST, Case, Figures, alternate, percentile
from .sites import DEFAULTS, ORIGIN, PROXY, Site, start_site

CLIENTS = scaled(15)
CLIENT_INTERVAL = 0.04
MAX_LOSSLESS_ROUNDS = 3
CURL_FLAGS = {1: "--http1.1", 2: "--http2", 3: "--http3-only"}
SERVERS = {
    1: f"{TLS_SERVER} alpn http/1.1",
    2: f"{TLS_SERVER} alpn h2",
    3: "server s quic4@ORIGIN:443 ssl verify none",
}
QUIC_FRONTEND = f"bind quic4@{PROXY}:443 ssl crt site.pem alpn h3\nserver s ORIGIN:80"


@dataclass(frozen=True)
class Timing:
    """The seconds from the start of a request, including any handshake."""

    first_byte: float
    total: float
    is_served: bool


def start_curl(site: Site, version: int, paths: list[str], *options: str) -> subprocess.Popen[str]:
    """Starts a client that requests `paths` in order on one connection."""
    command = [*site.client.prefix, str(HAPROXY.with_name("curl-h3")), "-sk", "--noproxy", "*", f"-m{TIMEOUT}",
               "-HExpect:", "-w%{stderr}%{json}\n", CURL_FLAGS[version], *options]
    urls = [f"https://{PROXY}{path}" for path in paths]
    return subprocess.Popen(command + urls, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True)


def timings(curl: subprocess.Popen[str]) -> list[Timing]:
    return [Timing(one["time_starttransfer"], one["time_total"], one["http_code"] == 200 and one["exitcode"] == 0)
            for one in map(json.loads, curl.communicate()[1].splitlines())]


def run_clients(count: int, site: Site, version: int, paths: list[str], *options: str) -> list[list[Timing]]:
    """Starts overlapping clients, and returns the timings of each path."""
    clients = []
    for _ in range(count):
        clients.append(start_curl(site, version, paths, *options))
        time.sleep(CLIENT_INTERVAL)
    return [list(column) for column in zip(*map(timings, clients))]


def turn(version: int, megabytes: int, transfers: int, site: Site) -> Figures:
    before = site.cpu_seconds()
    first, second, page = run_clients(CLIENTS, site, version, ["/", "/", "/files/100k"])
    downloads, = run_clients(transfers, site, version, ["/files/transfer"])
    uploads, = run_clients(transfers, site, version, ["/upload"], "-XPOST", "-Tfiles/transfer")
    outcomes = [one.is_served for one in first + second + page + downloads + uploads]
    return {
        SERVED: outcomes.count(True),
        FAILED: outcomes.count(False),
        "first byte, ms": percentile([one.first_byte for one in first], 50),
        "next request, ms": percentile([one.first_byte for one in second], 50),
        # The median would jump between the times of warm and of new server connections.
        "100 KB, ms": statistics.mean(one.total for one in page) * 1e3,
        SLOWEST: max(one.total for one in first + second + page) * 1e3,
        f"{megabytes} MB download, ms": statistics.mean(one.total for one in downloads) * 1e3,
        f"{megabytes} MB upload, ms": statistics.mean(one.total for one in uploads) * 1e3,
        "CPU time, ms": (site.cpu_seconds() - before) * 1e3,
    }


def start_quic_server(stack: contextlib.ExitStack, site: Site) -> None:
    """Puts HAProxy in front of the server, because nginx 1.22 has no HTTP/3."""
    binds = f"bind {ORIGIN}:8080\nbind quic4@{ORIGIN}:443 ssl crt site.pem alpn h3"
    Path("quic.cfg").write_text(f"{DEFAULTS}listen l\n{binds}\nserver s {ORIGIN}:80\n")
    with site.server.entered():
        start(stack, LOAD_CPU, 8080, HAPROXY, "-db", "-f", "quic.cfg", host=ORIGIN)


def measure(side: str, version: int, loss: float, stack: contextlib.ExitStack, settings: Settings) -> Results:
    # With loss, CUBIC reaches only about 0.4 MB/s, and one transfer can take five times as long as the next.
    transfers = 6 if loss else 1
    megabytes = 1 if loss else scaled(10)
    Path("files/transfer").write_bytes(bytes(megabytes * 1_000_000))
    rounds = settings.rounds if loss else min(settings.rounds, MAX_LOSSLESS_ROUNDS)
    programs = settings.programs()
    if side == "client":
        scenario = Scenario("", QUIC_FRONTEND, tls=True) if version == 3 else Scenario("", tls=True)
        sites = {name: start_site(stack, program, scenario, client_loss=loss) for name, program in programs.items()}
        return alternate(sites, functools.partial(turn, version, megabytes, transfers), rounds)
    # HAProxy 3.2 has no HTTP/3 to servers.
    sites = {name: start_site(stack, program, Scenario("", SERVERS[version], tls=True), server_loss=loss)
             for name, program in programs.items() if version < 3 or name == "lb"}
    if version == 3:
        start_quic_server(stack, sites["lb"])
    return alternate(sites, functools.partial(turn, 1, megabytes, transfers), rounds)


CASES = {
    f"far-{side}-h{version}{'-loss' * bool(loss)}": Case(
        f"An HTTP/{version} {side} at a round trip of 50 ms{', with 1 % loss' * bool(loss)}",
        functools.partial(measure, side, version, loss))
    for side, version, loss in itertools.product(("client", "server"), CURL_FLAGS, (0, 0.01))
}
