"""The servers behind the cluster: a web server, and the third-party programs that the modules use."""

import base64
import contextlib
import hashlib
import json
import os
import re
import ssl
import threading
from http.client import HTTPConnection, HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from cluster import HOST, SOURCES, VIP, run
from processes import LOAD_CPU, start

# The paths of the requests whose mirrored copy or trace has arrived.
collected: set[str] = set()


def page(path: str) -> bytes:
    """Returns the web server's body for a path, so that a client can detect another request's response."""
    return path.encode() * 128


class Origin(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    timeout = 120

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            super().handle()

    def log_message(self, format: str, *args: object) -> None:
        pass

    def do_GET(self) -> None:
        if key := self.headers["sec-websocket-key"]:
            return self.echo_messages(key)
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        if self.path.startswith("/collect/"):
            collected.update(re.findall(r"/\w+/[0-9a-f]{32}", body.decode("latin-1")))
        self.send_response(503 if self.headers["x-server"] == "broken" else 200)
        self.send_header("content-length", str(len(page(self.path))))
        self.send_header("cache-control", "max-age=60")
        self.end_headers()
        self.wfile.write(page(self.path))

    do_POST = do_OPTIONS = do_GET

    def echo_messages(self, key: str) -> None:
        """Serves a WebSocket whose frames are short and have a mask of zero."""
        digest = hashlib.sha1(f"{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11".encode()).digest()
        self.send_response(101)
        self.send_header("connection", "upgrade")
        self.send_header("upgrade", "websocket")
        self.send_header("sec-websocket-accept", base64.b64encode(digest).decode())
        self.end_headers()
        while head := self.rfile.read(6):
            length = head[1] & 0x7F
            self.wfile.write(bytes([head[0], length]) + self.rfile.read(length))
        self.close_connection = True


def start_all(stack: contextlib.ExitStack) -> None:
    ThreadingHTTPServer.request_queue_size = 128
    threading.Thread(target=ThreadingHTTPServer((HOST, 8000), Origin).serve_forever, daemon=True).start()
    names = f"-subj /CN=servers.test -addext subjectAltName=DNS:servers.test,IP:{HOST}"
    run(*f"openssl req -x509 -newkey rsa:2048 -nodes -keyout servers.key -out servers.crt {names}".split())
    Path("servers.pem").write_text(Path("servers.crt").read_text() + Path("servers.key").read_text())
    os.environ["PEBBLE_VA_NOSLEEP"] = "1"
    files = SOURCES / "servers"
    records = f"--local=/test/ --host-record=site.test,{VIP} --host-record=servers.test,{HOST}"
    oauth2 = (
        "--provider=github --client-id=a --client-secret=b --cookie-secret=0123456789abcdef --email-domain=* "
        f"--reverse-proxy --set-xauthrequest --upstream=static://202 --http-address={HOST}:4180"
    )
    commands: dict[int, list[object]] = {
        53: ["dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", *records.split()],
        3000: ["oidc-node", SOURCES.parents[1] / "suites/modules/jwt/provider.cjs", f"{HOST}:3000"],
        4180: ["oauth2-proxy", *oauth2.split(), "--htpasswd-file", files / "htpasswd"],
        8443: ["aioquic-python", SOURCES.parents[1] / "suites/modules/quic/server.py", f"{HOST}:8443", "servers.pem"],
        9000: ["php-fpm", "-F", "-R", "-n", "-y", files / "fpm.conf"],
        12345: ["spoa-python", files / "agent.py"],
        15000: ["pebble", "-config", files / "pebble.json", "-dnsserver", f"{HOST}:53"],
        50051: ["grpc-node", files / "grpc.cjs"],
    }
    for port, command in commands.items():
        start(stack, LOAD_CPU, port, "sh", "-c", 'exec "$0" "$@" >"$0.log" 2>&1', *command, host=HOST)
    pebble = HTTPSConnection(HOST, 15000, context=ssl.create_default_context(cafile="servers.crt"))
    pebble.request("GET", "/roots/0")
    Path("root.crt").write_bytes(pebble.getresponse().read())


def basic(credentials: str) -> dict[str, str]:
    return {"authorization": f"Basic {base64.b64encode(credentials.encode()).decode()}"}


def token_with_new_key() -> str:
    provider = HTTPConnection(HOST, 3000)
    provider.request("GET", "/rotate/ES256")
    provider.getresponse().read()
    headers = {**basic("shop:secret"), "content-type": "application/x-www-form-urlencoded"}
    provider.request("POST", "/token", "grant_type=client_credentials&resource=urn:api&scope=read", headers)
    return str(json.load(provider.getresponse())["access_token"])


def geoip_database(country: str) -> bytes:
    return run("mmdb-python", SOURCES.parents[1] / "suites/modules/geoip.py", country, "Country", 0)
