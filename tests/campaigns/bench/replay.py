"""Replays a mix of requests through real configurations. Each proxy has a network namespace of its own."""
import contextlib
import http.client
import random
import re
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from comparison import Results, Settings, alternate, start_nginx
from corpus import copy_cases, environment, make_all_addresses_local, targets, with_mocks
from loads import TIMEOUT, Failure, Response, Turn, encode, interrupt, wait_for_work, wrk
from processes import LOAD_CPU, PROXY_CPU, isolate_network, start
from records import Recorder, compare, deterministic
from scenarios import BROWSER, LOG_PORT, STATS_PORT, nginx_config

ORIGIN_PORT = 60999
MIX_SIZE = 40
BODY = "a" * 2000
# The server responds with these on receiving X-Status. For 444, nginx closes the connection instead.
FAULTS = 404, 500, 444


@dataclass(frozen=True)
class Case:
    directory: Path
    address: tuple[str, int]
    tls: bool
    requests: list[bytes]


def launch(
    stack: contextlib.ExitStack, program: Path, threads: int, edit: Callable[[str], str] = str,
    origin: contextlib.ExitStack | None = None,
) -> tuple[int, Recorder]:
    """Starts the current directory's case in a new network namespace. Closing `origin` stops only the server."""
    isolate_network()
    make_all_addresses_local()
    recorder = Recorder(stack, "127.0.0.1")
    faults = " ".join(f"if ($http_x_status = {status}) {{ return {status}; }}" for status in FAULTS)
    server = f"server {{ listen 127.0.0.1:{ORIGIN_PORT}; default_type text/html; {faults} return 200 {BODY}; }}"
    start_nginx(origin or stack, LOAD_CPU, "127.0.0.1", nginx_config(server), ORIGIN_PORT)
    text = Path("haproxy.cfg").read_text("latin-1")
    text = with_mocks(text, lambda _: f"127.0.0.1:{ORIGIN_PORT}", threads, f"127.0.0.1:{LOG_PORT}")
    Path("live.cfg").write_text(f"global\n stats socket 127.0.0.1:{STATS_PORT}\n{edit(text)}", "latin-1")
    variables = map("=".join, environment().items())
    return start(stack, PROXY_CPU, STATS_PORT, "env", *variables, program, "-q", "-db", "-f", "live.cfg").pid, recorder


def observe(case: Case, recorder: Recorder, timeout: float = TIMEOUT) -> list[Response]:
    """Returns the responses without what may vary: most header values, and the bodies of built-in services."""
    responses = recorder.send(case.address, case.tls, case.requests, timeout)
    return [(status, [(name, value * (name == "location")) for name, value in headers], body)
            if status != 200 or body == BODY.encode() else (status, [], b"") for status, headers, body in responses]


def usable_cases(corpus: Path, haproxy: Path, is_wanted: Callable[[str], bool]) -> Iterator[Case]:
    """Yields the files through which HAProxy forwards a quarter of the mix or more, those with most rules first."""
    def rules(file: Path) -> int:
        return len(re.findall(rb"(?m)^\s*(?:acl|use_backend|http-re|tcp-re|redirect|stick|compression)", file.read_bytes()))

    for file in sorted(copy_cases(corpus), key=rules, reverse=True):
        # Without its SPOE agent, every request would wait for a timeout.
        if not is_wanted(file.parent.name) or b"filter spoe" in file.read_bytes():
            continue
        with contextlib.chdir(file.parent):
            binds, hosts, paths = targets(file.read_text("latin-1"), environment())
        choose = random.Random(file.parent.name).choice
        requests = [encode(choose(paths), choose([(), BROWSER]), choose([0, 0, 0, 500]), choose(hosts))
                    for _ in range(MIX_SIZE)]
        # The kernel chooses at random between listeners with the same port.
        ports = [port for _, port, _ in binds]
        for ip, port, options in [bind for bind in binds if "accept-proxy" not in bind[2] and ports.count(bind[1]) == 1][:4]:
            address = "127.0.0.1" if ip in ("", "0.0.0.0") else ip, int(port)
            case, forwarded = Case(file.parent, address, "ssl" in options.split(), requests), 0
            with contextlib.suppress(Failure, OSError, http.client.HTTPException), contextlib.ExitStack() as stack:
                stack.enter_context(contextlib.chdir(file.parent))
                _, recorder = launch(stack, haproxy, 1)
                forwarded = sum(body == BODY.encode() for _, _, body in observe(case, recorder, 2))
            if forwarded >= MIX_SIZE / 4:
                yield case
                break


def load(case: Case, pid: int) -> Turn:
    """Starts wrk for each turn, because only the client can count the responses that a proxy generates."""
    url = "{}://{}:{}".format("https" if case.tls else "http", *case.address)
    command = ["nsenter", "-n", "-t", str(pid), "stdbuf", "-oL", *wrk(url, 16, case.requests)]

    def turn(seconds: float) -> tuple[int, float]:
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as generator:
            if not generator.stdout or not generator.stdout.readline():
                raise Failure("wrk cannot connect")
            elapsed = wait_for_work(pid, seconds)
            return int(re.findall(r"(\d+) requests in", interrupt(generator))[0]), elapsed

    return turn


def check_agreement(name: str, case: Case, threads: int, settings: Settings) -> None:
    responses, records = [], []
    for program in settings.programs().values():
        with contextlib.ExitStack() as stack:
            _, recorder = launch(stack, program, threads, deterministic)
            responses.append(observe(case, recorder))
            records.append(recorder.records())
    for request, ours, theirs in zip(case.requests, *responses):
        if ours != theirs:
            raise Failure(f"for {request[:80]!r}, lb sends {ours!s:.400} and HAProxy {theirs!s:.400}")
    # The statistics page and the metrics have other contents in lb.
    if (200, [], b"") in responses[0]:
        records = [one.without_response_sizes() for one in records]
    compare(name, *records)


def replay(name: str, case: Case, threads: int, stack: contextlib.ExitStack, settings: Settings) -> Results:
    stack.enter_context(contextlib.chdir(case.directory))
    check_agreement(name, case, threads, settings)
    if not settings.rounds:
        return {}
    pids = {label: launch(stack, program, threads)[0] for label, program in settings.programs().items()}
    return alternate(name, {label: (pid, load(case, pid)) for label, pid in pids.items()}, settings)
