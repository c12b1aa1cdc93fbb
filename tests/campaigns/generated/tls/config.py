"""Writes the configuration of cases that share a `global` section."""
import re
from pathlib import Path

from framework import Case

FIRST_PORT = 10000
SERVER_PORT = 9000
# The fetches that explain a failed handshake. Others return the library's partial state, or crash HAProxy.
AFTER_FAILURE = re.compile(r"(ssl_)?fc_err|ssl_fc_(sni|has_sni|is_resumed|\w+list_)|ssl_c_(?!r_dn|chain)")
PREAMBLE = """
    stats socket unix@haproxy.sock level admin
    nbthread 1
    maxconn 100
frontend plain
    mode http
    timeout client 60s
    bind 127.0.0.1:9001
    http-request return status 200
defaults
    log stdout len 16000 format raw local0
    retries 0
    timeout connect 60s
    timeout client 60s
    timeout server 60s
"""


def prepare(cases: list[Case]) -> str:
    """Writes the crt-lists, and returns the configuration."""
    text = "\n    ".join(["global", *cases[0]["global"]]) + PREAMBLE
    for index, case in enumerate(cases):
        Path(f"{index}.list").write_text("".join(f"{line}\n" for line in list_lines(case)))
        text += "\n    ".join([f"listen case{index}", *proxy_lines(case, index), *log_lines(case)]) + "\n"
    return text


def proxy_lines(case: Case, index: int) -> list[str]:
    mode = f"mode {case['mode']}"
    bind = f"bind 127.0.0.1:{FIRST_PORT + index}"
    options = " ".join(case["options"]).replace("LIST", f"{index}.list")
    if case["side"] == "back":
        defaults = " ".join(["default-server", *case["default-server"]])
        return [mode, bind, defaults, f"server s 127.0.0.1:{SERVER_PORT} ssl {options}"]

    target = "http-request return status 200" if case["mode"] == "http" else "server s 127.0.0.1:9001"
    return [mode, f"{bind} ssl {options}", target]


def log_lines(case: Case) -> list[str]:
    complete = log_format(case["fetches"])
    if case["side"] == "back":
        return [f"http-after-response set-var-fmt(txn.log) {complete}", "log-format %[var(txn.log)]"]
    after_failure = [fetch for fetch in case["fetches"] if AFTER_FAILURE.match(fetch)]
    return [f"log-format {complete}", f"error-log-format {log_format(after_failure)}"]


def log_format(fetches: list[str]) -> str:
    """Returns the client's address and `FETCH=VALUE.` for each fetch. Only a missing value lacks the dot."""
    fields = ["%ci"]
    for fetch in fetches:
        encoding = ",hex" if "_dn" in fetch else ""
        fields.append(f"{fetch}=%[{fetch}{encoding},concat(.)]")
    return "|".join(fields)


def list_lines(case: Case) -> list[str]:
    lines = []
    for entry in case.get("list", []):
        options = [f"[{' '.join(entry['options'])}]"] if entry["options"] else []
        lines.append(" ".join([entry["file"], *options, *entry["filters"]]))
    return lines
