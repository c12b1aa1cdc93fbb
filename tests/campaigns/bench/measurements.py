"""The measurements of `cliffs` and `cpu`. Each starts the proxies of a scenario, and returns their figures."""
import contextlib
import http.client
import itertools
import os
import re
import resource
import select
import statistics
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from comparison import MEMORY, RATE, SIZE, Results, Settings, alternate, start_nginx, start_origin
from lab.processes import scratch_directory
from loads import (
    Failure, Turn, burst, closed_loop, connect, encode, exchange, fetch, first_http2_request, h2load, open_loop_latencies,
    paced_latencies, request_counter, response_size, timed, wrk,
)
from processes import CPUS, LOAD_CPU, PROXY_CPU, cpu_time, isolate_network, resident_memory, scaled, start
from records import Recorder, Records, compare
from scenarios import FILE_LIMIT, GZIP, STATS_PORT, Scenario, haproxy_config, nginx_proxy_config, write_files, write_map

# The exceptions that end one scenario, but not the run.
ERRORS = Failure, OSError, http.client.HTTPException
IDLE_MEMORY = "memory of each, KB"
IDLE_CONNECTIONS, IDLE_TLS_CONNECTIONS = scaled(4000), scaled(500)
COMPARED_REQUESTS, CONCURRENT_CLIENTS = 12, 48


@contextlib.contextmanager
def testbed() -> Iterator[None]:
    """Prepares this process and a temporary working directory for the measurements."""
    os.sched_setaffinity(0, {LOAD_CPU})
    with scratch_directory():
        resource.setrlimit(resource.RLIMIT_NOFILE, (FILE_LIMIT, FILE_LIMIT))
        write_files()
        yield


class Proxy:
    """A running proxy with a server of its own, which counts the requests."""

    def __init__(self, stack: contextlib.ExitStack, number: int, program: Path | None, scenario: Scenario) -> None:
        host, _ = self.address = f"127.0.1.{number}", 443 if scenario.tls else 80
        self.scenario, origin = scenario, f"127.0.2.{number}"
        self.url = f"{'https' if scenario.tls else 'http'}://{host}{scenario.path}"
        self.recorder = Recorder(stack, host)
        start_origin(stack, origin)
        self.origin_requests = request_counter(stack.enter_context(connect((origin, 80), False)))
        if program:
            Path(f"{host}.cfg").write_text(haproxy_config(scenario, host, origin))
            cpus = ",".join(map(str, CPUS[-scenario.cores:]))
            self.pid = start(stack, cpus, STATS_PORT, program, "-db", "-f", f"{host}.cfg", host=host).pid
            self.recorder.settle()
        else:
            self.pid = start_nginx(stack, PROXY_CPU, host, nginx_proxy_config(scenario, host, origin))

    def count(self) -> int:
        if self.scenario.is_local:
            return self.recorder.frontend_total("hrsp_2xx")
        requests = self.origin_requests()
        return requests // 2 if self.scenario.upload else requests

    def load(self, stack: contextlib.ExitStack, requests: list[bytes]) -> Turn:
        scenario = self.scenario
        if scenario.transfer:
            return timed(lambda _: h2load(1, *["-dfiles/bulk"] * bool(scenario.upload), self.url))
        if scenario.overload:
            before = cpu_time(self.pid)
            rate = 2e9 * burst(self.address, requests[0], 10_000, 200) / (cpu_time(self.pid) - before)
            return timed(lambda seconds: burst(self.address, requests[0], rate, min(int(rate * seconds) + 1, 8000)))
        multiplexed = ["h2load", "-D3600", f"-c{scenario.connections}", f"-m{scenario.streams}", self.url]
        command = multiplexed if scenario.streams else wrk(self.url, scenario.connections, requests)
        turn = stack.enter_context(closed_loop(command, self.pid, self.count))
        return with_log_check(turn) if scenario.logs else turn

    def record(self, requests: list[bytes]) -> Records:
        """Returns the records of sequential requests, and the proxy's totals after concurrent ones."""
        scenario = self.scenario
        self.recorder.send(self.address, scenario.tls, list(itertools.islice(itertools.cycle(requests), COMPARED_REQUESTS)))
        records = self.recorder.records()
        # HAProxy breaks ties at random.
        if "leastconn" in scenario.rules:
            records = records.without_servers()
        Path("upload").write_bytes(bytes(min(scenario.upload, 100_000)))
        options = [f"-m{scenario.streams}" if scenario.streams else "--h1", *["-dupload"] * bool(scenario.upload)]
        h2load(4 * CONCURRENT_CLIENTS, f"-c{CONCURRENT_CLIENTS}", "-H:authority: a.test", *options, self.url)
        totals = self.recorder.records().without_servers().counters.items()
        records.counters.update({f"final {name}": value for name, value in totals})
        return records


def with_log_check(turn: Turn) -> Turn:
    """Fails if a proxy looks faster by skipping log lines, which are the only UDP datagrams in its network namespace."""
    def datagrams() -> int:
        names, values = re.findall(r"(?m)^Udp: (.*)", Path("/proc/net/snmp").read_text())
        return int(values.split()[names.split().index("OutDatagrams")])

    def checked(seconds: float) -> tuple[int, float]:
        before = datagrams()
        responses, elapsed = turn(seconds)
        if (lines := datagrams() - before) < responses // 2:
            raise Failure(f"there are only {lines} log lines for {responses} requests")
        return responses, elapsed

    return checked


def start_proxies(stack: contextlib.ExitStack, scenario: Scenario, settings: Settings) -> dict[str, Proxy]:
    isolate_network()
    programs: dict[str, Path | None] = {**settings.programs(), **({"nginx": None} if scenario.with_nginx else {})}
    return {name: Proxy(stack, number, programs[name], scenario)
            for number, name in enumerate(["lb", *settings.peers], 1) if name in programs}


def loads_of(stack: contextlib.ExitStack, proxies: dict[str, Proxy], requests: list[bytes]) -> dict[str, tuple[int, Turn]]:
    return {program: (proxy.pid, proxy.load(stack, requests)) for program, proxy in proxies.items()}


def check_responses(proxies: dict[str, Proxy], requests: list[bytes]) -> None:
    """Checks that HAProxy sends the same responses as lb, and nginx the same bodies."""
    scenario = proxies["lb"].scenario
    for request in requests[:30]:
        responses = {program: fetch(proxy.address, scenario.tls, request) for program, proxy in proxies.items()}
        ours = responses["lb"]
        if ours != responses.get("HAProxy", ours) or any(
            status != 200 or body != ours[2] or (("content-encoding", "gzip") in headers) != (scenario.rules == GZIP)
            for status, headers, body in responses.values()
        ):
            raise Failure("the responses are " + " and ".join(str(one)[:400] for one in responses.values()))


def under_load(name: str, scenario: Scenario, stack: contextlib.ExitStack, settings: Settings) -> Results:
    if name == "map":
        write_map()
    suffixes = [str(n * 7919 % scenario.paths) for n in range(min(scenario.paths, 20_000))]
    requests = [encode(scenario.path + suffix * (scenario.paths > 1), scenario.headers, scenario.upload)
                for suffix in suffixes]
    proxies = start_proxies(stack, scenario if settings.rounds else replace(scenario, logs=True), settings)
    if settings.compares_records:
        # A difference is reported last, so that it does not prevent the measurement.
        stack.callback(compare, name, proxies["lb"].record(requests), proxies["HAProxy"].record(requests))
    check_responses(proxies, requests)
    if not settings.rounds:
        return {}
    results = alternate(name, loads_of(stack, proxies, requests), settings, max(200, 4 * scenario.connections))
    check_responses(proxies, requests)
    if not scenario.streams:
        results[SIZE] = {program: [response_size(proxy.address, scenario.tls, scenario.path, scenario.headers)]
                         for program, proxy in proxies.items()}
    # Unlike wrk, h2load reports nothing when it is interrupted.
    elif any(proxy.recorder.frontend_total(f"hrsp_{kind}xx") for proxy in proxies.values() for kind in (3, 4, 5)):
        raise Failure("a request has failed")
    return results


def transfer(name: str, scenario: Scenario, stack: contextlib.ExitStack, settings: Settings) -> Results:
    return alternate(name, loads_of(stack, start_proxies(stack, scenario, settings), []), replace(settings, turns=1))


def scaling(name: str, scenario: Scenario, stack: contextlib.ExitStack, settings: Settings) -> Results:
    single = loads_of(stack, start_proxies(stack, replace(scenario, threads=1, cores=1), settings), [encode("/")])
    parallel = loads_of(stack, start_proxies(stack, scenario, settings), [encode("/")])
    rates = alternate(name, single | {f"parallel {program}": load for program, load in parallel.items()}, settings)[RATE]
    return {"gain in throughput": {program: [more / one for one, more in zip(rates[program], rates[f"parallel {program}"])]
                                   for program in single}}


def idle(_name: str, scenario: Scenario, stack: contextlib.ExitStack, settings: Settings) -> Results:
    closed = select.poll()

    def memory_after(proxy: Proxy, connections: int) -> int:
        for _ in range(connections):
            stream = stack.enter_context(connect(proxy.address, scenario.tls))
            closed.register(stream, select.POLLRDHUP)
            if scenario.streams:
                first_http2_request(stream)
            elif exchange(stream, encode("/"))[0] != 200:
                raise Failure("a request has failed")
        return resident_memory(proxy.pid, "Pss_Anon")

    sizes, count = {}, IDLE_TLS_CONNECTIONS if scenario.tls else IDLE_CONNECTIONS
    for program, proxy in start_proxies(stack, scenario, settings).items():
        before = memory_after(proxy, 200)
        sizes[program] = [(memory_after(proxy, count) - before) / count / 1e3]
        if closed.poll(0):
            raise Failure(f"{program} has closed an idle connection")
    return {IDLE_MEMORY: sizes}


def at_rest(_name: str, scenario: Scenario, stack: contextlib.ExitStack, settings: Settings) -> Results:
    pids = {program: proxy.pid for program, proxy in start_proxies(stack, scenario, settings).items()}
    # Both periods are multiples of the check interval.
    time.sleep(2)
    before = {program: cpu_time(pid) for program, pid in pids.items()}
    time.sleep(4)
    return {
        "CPU time, ms per s": {program: [(cpu_time(pid) - before[program]) / 4e6] for program, pid in pids.items()},
        **{kind: {program: [resident_memory(pid, field) / 1e6] for program, pid in pids.items()}
           for kind, field in MEMORY.items()},
    }


def latency(name: str, scenario: Scenario, stack: contextlib.ExitStack, settings: Settings) -> Results:
    proxies = start_proxies(stack, scenario, settings)
    results: Results = {}
    if scenario.utilisation:
        with contextlib.ExitStack() as generators:
            peaks = alternate(name, loads_of(generators, proxies, [encode("/")]), replace(settings, rounds=3))[RATE]
        rate = scenario.utilisation * min(map(statistics.median, peaks.values()))
        results[RATE] = {program: [rate] for program in proxies}

    def latencies(proxy: Proxy) -> list[float]:
        if scenario.utilisation:
            return open_loop_latencies(proxy.address, scenario.connections, rate, settings.seconds)
        return paced_latencies(proxy.url, scenario.connections, scaled(100))

    rounds = [{program: statistics.quantiles(latencies(proxy), n=1000) for program, proxy in proxies.items()}
              for _ in range(settings.rounds)]
    return results | {f"{label}, ms": {program: [one[program][rank - 1] for one in rounds] for program in proxies}
                      for label, rank in (("median", 500), ("99th percentile", 990), ("99.9th percentile", 999))}
