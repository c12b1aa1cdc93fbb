"""A site: a proxy between a client host and a server host of its own."""
import contextlib
from dataclasses import dataclass
from pathlib import Path

from comparison import start_origin
from loads import Failure
from processes import PROXY_CPU, lifetime_cpu_time, start
from scenarios import LOG_PORT, NO_RESUMPTION, Scenario, nginx_proxy_config

from .hosts import Host, client_host, join

# The first three bytes of the addresses on each side of the proxy.
FRONT, BACK = "198.18.1", "198.18.2"
CLIENT, PROXY, ORIGIN = f"{FRONT}.10", f"{FRONT}.100", f"{BACK}.10"
DEFAULTS = "defaults\nmode http\ntimeout connect 5s\ntimeout client 1m\ntimeout server 1m\n"


@dataclass
class Site:
    client: Host
    proxy: Host
    server: Host
    pid: int

    def cpu_seconds(self) -> float:
        """Returns the proxy's CPU time, including that of the workers that have exited after a reload."""
        return lifetime_cpu_time(self.pid) / 1e9


def config(scenario: Scenario) -> str:
    """Returns a configuration that leaves threads, limits, balancing and connection reuse at their defaults."""
    log = f"log {ORIGIN}:{LOG_PORT} local0\noption httplog"
    return f"""global
{"" if scenario.resumes_tls else NO_RESUMPTION}
{DEFAULTS}
listen l
bind {PROXY}:80
{f"bind {PROXY}:443 ssl crt site.pem" if scenario.tls else ""}
{log if scenario.logs else ""}
{scenario.rules.replace("ORIGIN", ORIGIN)}
"""


def start_server(stack: contextlib.ExitStack, host: Host) -> None:
    with host.entered():
        start_origin(stack, ORIGIN)
    # Discards the log without ICMP errors.
    host.run(f"nft table ip logs {{ chain input {{ type filter hook input priority 0; udp dport {LOG_PORT} drop; }}; }}")


def start_hosts(stack: contextlib.ExitStack) -> tuple[Host, Host, Host]:
    """Returns the linked hosts of the client, the proxy and the running server."""
    client, proxy, server = client_host(stack), Host(stack), Host(stack)
    join("front", {CLIENT: client, PROXY: proxy})
    join("back", {f"{BACK}.1": proxy, ORIGIN: server})
    start_server(stack, server)
    return client, proxy, server


def start_minimal_proxy(stack: contextlib.ExitStack, lb: Path) -> Site:
    """Starts the example of lb-pingora that was built with `lb`."""
    program = lb.parent / "examples/minimal-proxy"
    if not program.is_file():
        raise Failure(f"{program} is missing; build it with 'cargo build -p lb -p lb-pingora --release --bin lb --example minimal-proxy'")
    client, proxy, server = start_hosts(stack)
    with proxy.entered():
        process = start(stack, PROXY_CPU, 80, program, f"{PROXY}:80", f"{ORIGIN}:80", host=PROXY)
    # After SIGTERM, Pingora would wait for five minutes.
    stack.callback(process.kill)
    return Site(client, proxy, server, process.pid)


def start_site(stack: contextlib.ExitStack, program: Path | None, scenario: Scenario, *flags: str) -> Site:
    """Starts `program`, or nginx for None."""
    client, proxy, server = start_hosts(stack)
    file = proxy.file("cfg")
    file.write_text(config(scenario) if program else nginx_proxy_config(scenario, PROXY, ORIGIN))
    command = [program, *flags, "-db", "-f"] if program else ["nginx", "-e", "stderr", "-p", Path.cwd(), "-c"]
    with proxy.entered():
        return Site(client, proxy, server, start(stack, PROXY_CPU, 80, *command, file, host=PROXY).pid)
