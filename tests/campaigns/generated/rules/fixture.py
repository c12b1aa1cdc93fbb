"""The lines and files that every case has."""
from pathlib import Path

from lab import certificates

from .case import CLEAR_PORT, DEAD_SERVER, TLS_PORT
from .spellings import LITERAL_RULES

PREAMBLE = """\
global
 nbthread {threads}
 maxconn 200
 stats socket unix@haproxy.sock level admin
 log stdout len 1024 format short local0
 httpclient.ssl.verify none  # This saves reading the system's CAs at each start.
 expose-experimental-directives
 setenv SITE blue
userlist people
 group staff
 user alice insecure-password secret groups staff
 user bob insecure-password word
http-errors pages
 errorfile 403 403.http
 errorfile 503 503.http
cache store
 total-max-size 1
 max-object-size 100000
 max-age 600
 process-vary on
"""
# `balance` pins a default that HAProxy changed after 3.2.
DEFAULTS = """\
 mode http
 balance roundrobin
 timeout connect 9s
 timeout tarpit 5ms
 timeout queue 1s
 timeout client 5m
 timeout server 5m
"""
CLEAR_BIND = f" bind 127.0.0.1:{CLEAR_PORT}"
TLS_BIND = f" bind 127.0.0.1:{TLS_PORT} ssl crt site.pem alpn h2,http/1.1"
QUIC_BIND = f" bind quic4@127.0.0.1:{TLS_PORT} ssl crt site.pem alpn h3"
FILES = {
    "hosts.map": "example.com b1\nwww.example.com b2\nshop.test none\n",
    "paths.map": "/api b2\n/api/v1 b1\n/static b1\n",
    "nets.map": "10.0.0.0/8 lan\n10.1.0.0/16 office\n",
    "nets.lst": "192.168.1.0/24\n203.0.113.9\n",
    "page.html": "<p>page</p>\n",
}
ERROR_HEADERS = "Cache-Control: no-cache\r\nConnection: close\r\nContent-Type: text/html\r\n"


def write_files() -> None:
    Path("site.pem").write_text(certificates.self_signed())
    for name, text in FILES.items():
        Path(name).write_text(text)
    for status in (200, 401, 403, 429, 500, 502, 503):
        Path(f"{status}.http").write_text(f"HTTP/1.0 {status} Own\r\n{ERROR_HEADERS}\r\nown {status}\n")


def render(lines: list[str], variant: str = "") -> str:
    """Returns the whole configuration for the lines of a case."""
    config = PREAMBLE.format(threads=4 if variant == "threads" else 1).splitlines()
    for line in lines:
        # Only lb has this option, and that feature.
        config += [" .if feature(CLUSTER)", line, " .endif"] if line == LITERAL_RULES else [line]
        if line in ("defaults", "defaults base"):
            config += DEFAULTS.splitlines()
        elif line.startswith(("frontend", "listen")):
            config += [CLEAR_BIND, QUIC_BIND if variant == "http3" else TLS_BIND]
        elif DEAD_SERVER in line:
            config.append(" timeout connect 400ms")  # This also limits the pause between retries.
    return "\n".join(config) + "\n"
