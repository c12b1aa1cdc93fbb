"""Load generators that can take short turns, and a client that records single responses."""
import contextlib
import gzip
import http.client
import itertools
import re
import select
import signal
import socket
import ssl
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from processes import cpu_time

# Applies load for some seconds, and returns the number of responses.
Turn = Callable[[float], int]
Response = tuple[int, list[tuple[str, str]], bytes]
TIMEOUT = 30
# Seconds by which other load on the machine may prolong a turn.
MAX_DELAY = 10
TLS = ssl._create_unverified_context()
TLS.set_ecdh_curve("prime256v1")
SCRIPT_NUMBERS = itertools.count()


class Failure(Exception):
    """A measurement is invalid."""


def encode(path: str, headers: Iterable[str] = (), upload: int = 0, host: str = "a.test") -> bytes:
    lines = [f"{'POST' if upload else 'GET'} {path} HTTP/1.1", f"Host: {host}", *headers]
    return "\r\n".join([*lines, *([f"Content-Length: {upload}"] if upload else []), "", "u" * upload]).encode()


def connect(address: tuple[str, int], tls: bool, timeout: float = TIMEOUT) -> socket.socket:
    stream = socket.create_connection(address, timeout)
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return TLS.wrap_socket(stream) if tls else stream


def exchange(stream: socket.socket, request: bytes) -> Response:
    """Returns the status, the headers without the date and `Connection`, and the decoded body."""
    stream.sendall(request)
    with http.client.HTTPResponse(stream) as response:
        response.begin()
        body = response.read()
        headers = sorted((name.lower(), value) for name, value in response.getheaders())
    if ("content-encoding", "gzip") in headers:
        body = gzip.decompress(body)
    return response.status, [header for header in headers if header[0] not in ("date", "connection")], body


def fetch(address: tuple[str, int], tls: bool, request: bytes, timeout: float = TIMEOUT) -> Response:
    with connect(address, tls, timeout) as stream:
        return exchange(stream, request)


def wrk(url: str, connections: int, requests: list[bytes]) -> list[str]:
    """Returns a command that sends `requests` in rotation until it is interrupted."""
    script = Path(f"{next(SCRIPT_NUMBERS)}.lua")
    texts = ",".join(repr(request)[1:] for request in requests)
    script.write_text(f"local all, n = {{{texts}}}, 0\nfunction request() n = n % #all + 1 return all[n] end\n")
    return ["wrk", "-t1", f"-c{connections}", "-d1h", "-s", str(script), url]


def wait_for_work(pid: int, seconds: float) -> None:
    """Waits for `seconds`, and on a busy machine until a proxy has run for a third of that time."""
    goal, deadline = cpu_time(pid) + seconds * 1e9 / 3, time.monotonic() + seconds + MAX_DELAY
    time.sleep(seconds)
    while cpu_time(pid) < goal and time.monotonic() < deadline:
        time.sleep(0.05)


def settle(pid: int, count: Callable[[], int]) -> int:
    """Waits until a proxy has finished the requests in flight, and returns the final count."""
    deadline, after = time.monotonic() + MAX_DELAY, count()
    while time.monotonic() < deadline:
        time.sleep(0.01)
        before, after = after, count()
        with contextlib.suppress(OSError):
            if before == after and not any(") R " in stat.read_text() for stat in Path(f"/proc/{pid}/task").glob("*/stat")):
                break
    return after


def interrupt(generator: subprocess.Popen[str]) -> str:
    """Returns a load generator's report. wrk ends only when the signal reaches its main thread."""
    for _ in range(TIMEOUT * 5):
        generator.send_signal(signal.SIGINT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            return generator.communicate(timeout=0.2)[0]
    generator.kill()
    raise Failure("the load generator does not end")


@contextlib.contextmanager
def closed_loop(command: list[str], pid: int, count: Callable[[], int]) -> Iterator[Turn]:
    """Suspends a load generator between its turns, so that its connections stay open."""
    def turn(seconds: float) -> int:
        before = count()
        generator.send_signal(signal.SIGCONT)
        wait_for_work(pid, seconds)
        generator.send_signal(signal.SIGSTOP)
        return settle(pid, count) - before

    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as generator:
        try:
            generator.send_signal(signal.SIGSTOP)
            yield turn
            if generator.poll() is not None:
                raise Failure(f"{command[0]} has ended early")
            generator.send_signal(signal.SIGCONT)
            # wrk's timeouts are not errors: they count late responses, and include the time of the other turns.
            if errors := re.search("(Non-2xx|Socket errors:.*(connect|read|write) [1-9]).*", interrupt(generator)):
                raise Failure(errors[0])
        finally:
            generator.kill()


def burst(address: tuple[str, int], request: bytes, rate: float, count: int) -> int:
    """Opens `count` connections at `rate` per second whatever the proxy does, and reads all responses."""
    streams: dict[int, socket.socket] = {}
    begun, opened, successes = time.monotonic(), 0, 0
    with select.epoll() as poller:
        while opened < count or streams:
            if time.monotonic() > begun + count / rate + TIMEOUT:
                raise Failure(f"{len(streams)} clients have no response")
            while opened < min(count, (time.monotonic() - begun) * rate):
                stream = socket.socket()
                stream.connect(address)
                stream.sendall(request)
                poller.register(stream, select.EPOLLIN)
                streams[stream.fileno()] = stream
                opened += 1
            for descriptor, _ in poller.poll(0.001):
                data = streams[descriptor].recv(65536)
                successes += data.startswith(b"HTTP/1.1 200")
                if not data:
                    streams.pop(descriptor).close()
    if successes != count:
        raise Failure(f"{count - successes} of {count} requests have failed")
    return count
