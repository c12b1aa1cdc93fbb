"""The servers behind the cluster: a web server, and the third-party programs that the modules use."""

import base64
import contextlib
import json
import os
import re
import socket
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path

from cluster import HOST, SOURCES, VIP, run
from lab import ROOT, certificates, http1
from lab.async_framing import websocket_accept
from lab.messages import Message
from lab.processes import start
from lab.sockets import serve, tls_context

# The paths of the requests whose mirrored copy or trace has arrived.
collected: set[str] = set()


def page(path: str) -> bytes:
    """Returns the web server's body for a path, so that a client can detect another request's response."""
    return path.encode() * 128


def serve_pages(connection: socket.socket) -> None:
    connection.settimeout(120)
    with connection.makefile("rb") as stream:
        while not (request := http1.read_message(stream)).header("sec-websocket-key"):
            path = request.line.split()[1]
            if path.startswith("/collect/"):
                collected.update(re.findall(r"/\w+/[0-9a-f]{32}", request.body.decode("latin-1")))
            status = "503 Service Unavailable" if request.header("x-server") == "broken" else "200 OK"
            connection.sendall(http1.encode(Message(f"HTTP/1.1 {status}", [("cache-control", "max-age=60")], page(path), "length")))

        accept = websocket_accept(request.header("sec-websocket-key"))
        headers = [("connection", "upgrade"), ("upgrade", "websocket"), ("sec-websocket-accept", accept)]
        connection.sendall(http1.encode(Message("HTTP/1.1 101 Switching Protocols", headers)))
        # The client's frames are short, and have a mask of zero.
        while head := stream.read(6):
            length = head[1] & 0x7F
            connection.sendall(bytes([head[0], length]) + stream.read(length))


def start_all(stack: contextlib.ExitStack) -> None:
    serve((HOST, 8000), serve_pages)
    pem = certificates.self_signed("/CN=servers.test", "rsa:2048", f"subjectAltName=DNS:servers.test,IP:{HOST}")
    Path("servers.pem").write_text(pem)
    Path("servers.crt").write_text(certificates.public_blocks(pem)[0])
    os.environ["PEBBLE_VA_NOSLEEP"] = "1"
    files = SOURCES / "servers"
    records = f"--local=/test/ --host-record=site.test,{VIP} --host-record=servers.test,{HOST}"
    oauth2 = (
        "--provider=github --client-id=a --client-secret=b --cookie-secret=0123456789abcdef --email-domain=* "
        f"--reverse-proxy --set-xauthrequest --upstream=static://202 --http-address={HOST}:4180"
    )
    commands: dict[int, list[object]] = {
        53: ["dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", *records.split()],
        3000: ["oidc-node", ROOT / "tests/suites/modules/jwt/provider.cjs", f"{HOST}:3000"],
        4180: ["oauth2-proxy", *oauth2.split(), "--htpasswd-file", files / "htpasswd"],
        8443: ["aioquic-python", ROOT / "tests/suites/modules/quic/server.py", f"{HOST}:8443", "servers.pem"],
        9000: ["php-fpm", "-F", "-R", "-n", "-y", files / "fpm.conf"],
        12345: ["spoa-python", files / "agent.py"],
        15000: ["pebble", "-config", files / "pebble.json", "-dnsserver", f"{HOST}:53"],
        50051: ["grpc-node", files / "grpc.cjs"],
    }
    for port, command in commands.items():
        start(stack, min(os.sched_getaffinity(0)), port, "sh", "-c", 'exec "$0" "$@" >"$0.log" 2>&1', *command, host=HOST)
    pebble = HTTPSConnection(HOST, 15000, context=tls_context(ca_file="servers.crt"))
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
    return run("mmdb-python", ROOT / "tests/suites/modules/geoip.py", country, "Country", 0)
