"""Prepares a corpus of real configurations, DIRECTORY/cases/*/haproxy.cfg, to run in a private network namespace."""
import contextlib
import re
import runpy
import shutil
from collections.abc import Callable
from pathlib import Path

from comparison import start_nginx
from lab import namespaces
from processes import LOAD_CPU, PROXY_CPU, isolate_network, start
from records import Recorder
from scenarios import LOG_PORT, STATS_PORT, nginx_config

ORIGIN_PORT = 60999
BODY = "a" * 2000
# The server responds with these on receiving X-Status. For 444, nginx closes the connection instead.
FAULTS = 404, 500, 444
VARYING_ALIAS = re.compile(r"%(\{[^}]*\})?(T[a-zA-Z]?|t|tr[gl]?|ms|[cb]p|pid|rt|\[(date|uuid|rand|src_port)[^]]*\])(?![a-zA-Z])")


def copy_cases(directory: Path) -> list[Path]:
    """Copies the corpus into the current directory, creates its certificates, and returns its configurations."""
    cases = Path(shutil.copytree(directory / "cases", "cases")).resolve()
    if (directory / "score").exists():
        runpy.run_path(str(directory / "score"))["make_certificates"](cases / "_pki")
    return sorted(cases.glob("*/haproxy.cfg"))


def environment() -> dict[str, str]:
    """Returns the variables of the case in the current directory."""
    return dict(line.split("=", 1) for line in Path("env").read_text().splitlines()) if Path("env").exists() else {}


def with_mocks(text: str) -> str:
    """Replaces the servers and the log targets with mocks, and removes the lines that name other sockets or programs."""
    result, kind = ["global\n nbthread 1\n maxconn 100"], ""
    dropped = r"(log|stats socket|nbthread|cpu-map|maxconn|ulimit-n|source|external-check|option external-check|" \
              r"use-fcgi-app|chroot|pidfile|quiet|email-alert)\b(?!-)"
    for line in text.splitlines():
        words = line.split("#")[0].replace("'", "").split() or [""]
        if words[0] in ("global", "defaults", "frontend", "backend", "listen", "peers", "ring", "program"):
            kind = words[0]
        if words[0] == "log":
            result.append(" log global" if words[1] == "global" else f" log 127.0.0.1:{LOG_PORT} {' '.join(words[2:])}")
        if kind == "program" or re.match(dropped, " ".join(words)):
            continue
        options = " ".join(re.findall(r"(?<= )(?:(?:cookie|weight|redir|id) \S+|backup\b|disabled\b)", " ".join(words[1:]).join("  ")))
        if words[0] == "default-server":
            line = f" default-server {options}"
        elif words[0] in ("server", "server-template") and kind != "peers":
            names = words[1:2]
            if words[0] == "server-template":
                low, high = map(int, ["1", *words[2].split("-")][-2:])
                names = [f"{words[1]}{number}" for number in range(low, high + 1)]
            line = "\n".join(f" server {name} 127.0.0.1:{ORIGIN_PORT} {options}" for name in names)
        elif words[0] == "bind" and "/" in words[1]:
            line = f" bind unix@{len(result)}.sock"
        result.append(line)
    return "\n".join(result) + "\n"


def deterministic(config: str) -> str:
    """Replaces the times, ports and random values in a configuration's own log formats with a constant, and the
    balancing algorithms whose choices vary from run to run with round robin. Adds a log if there is none."""
    config = re.sub(r"\bbalance\s+(leastconn|random)\S*", "balance roundrobin", config)
    if re.findall(r"(?m)^\s*(defaults|frontend|backend|listen)\b", config)[:1] != ["defaults"]:
        config = re.sub(r"(?m)^\s*(frontend|backend|listen)\b", r"defaults\n\1", config, count=1)
    log = "" if f":{LOG_PORT} " in config else f"\n log 127.0.0.1:{LOG_PORT} local0\n option httplog"
    config = re.sub(r"(?m)^\s*defaults\b(?!.* from ).*", rf"\g<0>\n balance roundrobin{log}", config)
    # The point at which a long line is cut would depend on the digits of its timers.
    config = re.sub(rf":{LOG_PORT} (len \d+ )?", f":{LOG_PORT} len 8192 ", config)
    return re.sub(r"(?m)^.*(log-format|unique-id-format|setenv).*", lambda line: VARYING_ALIAS.sub("0", line[0]), config)


def targets(text: str, env: dict[str, str]) -> tuple[list[tuple[str, str, str]], list[str], list[str]]:
    """Returns the IP address, port and options of each listener, and the hosts and paths that the rules name."""
    text = re.sub(r"\$\{?(\w+)\}?", lambda found: env.get(found[1], ""), re.sub(r"#.*|['\"]", "", text))
    rules = " ".join(re.findall(r"^\s*(?:acl|use_backend|http-request|redirect|monitor-uri|stats uri) .*", text, re.M))
    paths = ["/"] + re.findall(r"(?<= )/[\w./?-]*", rules)
    hosts = ["a.test"] + re.findall(r"(?i)(?:\(host\)|sni)\S*(?: +-i| +-m \w+)* +\.?(\w[\w.-]*\w)", rules)
    binds = re.findall(r"^\s*(?:bind|(?:listen|frontend) +\S+)\s+(?:ipv4@)?([\d.]*)(?:\*|\[?::]?|localhost)?:(\d+)(.*)", text, re.M)
    return binds, hosts, paths


def launch(stack: contextlib.ExitStack, program: Path, edit: Callable[[str], str], origin: contextlib.ExitStack) -> Recorder:
    """Starts the current directory's case in a new network namespace. Closing `origin` stops only the server."""
    isolate_network()
    namespaces.ip("route add local default dev lo")
    # Some files listen on most of the default range.
    namespaces.sysctl("net.ipv4.ip_local_port_range", "61000 65000")
    recorder = Recorder(stack, "127.0.0.1")
    faults = " ".join(f"if ($http_x_status = {status}) {{ return {status}; }}" for status in FAULTS)
    server = f"server {{ listen 127.0.0.1:{ORIGIN_PORT}; default_type text/html; {faults} return 200 {BODY}; }}"
    start_nginx(origin, LOAD_CPU, "127.0.0.1", nginx_config(server), ORIGIN_PORT)
    text = with_mocks(Path("haproxy.cfg").read_text("latin-1"))
    Path("live.cfg").write_text(f"global\n stats socket 127.0.0.1:{STATS_PORT}\n{edit(text)}", "latin-1")
    variables = map("=".join, environment().items())
    start(stack, PROXY_CPU, STATS_PORT, "env", *variables, program, "-q", "-db", "-f", "live.cfg")
    return recorder
