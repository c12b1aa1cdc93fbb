"""One probe for each directory in lb-core/modules, and for other protocols and features.

A probe raises an exception for a wrong response. It returns whether the response proves that its feature works:
a cache miss, for example, is correct but proves nothing. Each feature must be proved in every round.
"""

import base64
import gzip
import hashlib
import json
import random
import re
import socket
import struct
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from cluster import VIP, expect
from connections import Connection, Http1, Http2, Http3, Https, Tcp, Udp, WebSocket, connect_tls
from counterparts import basic, collected, page


@dataclass
class Inputs:
    """The values that change in every round."""

    server: str = ""
    country: str = ""
    token: str = ""
    old_certificate: bytes | None = None


Probe = Callable[[Any], bool]
PROBES: dict[str, tuple[type[Connection | Udp], Probe]] = {}
current = Inputs()


def probe(protocol: type[Connection | Udp]) -> Callable[[Probe], Probe]:
    def register(function: Probe) -> Probe:
        PROBES[function.__name__.replace("_", "-")] = (protocol, function)
        return function

    return register


def unique(backend: str) -> str:
    return f"/{backend}/{uuid.uuid4().hex}"


def fetch_page(client: Connection, path: str, body: bytes = b"") -> dict[str, str]:
    response = client.request(path, body=body)
    expect(response.body, page(path))
    return response.headers


def take_collected(backend: str) -> bool:
    paths = {path for path in collected.copy() if path.startswith(f"/{backend}/")}
    collected.difference_update(paths)
    return bool(paths)


def certificate() -> bytes | None:
    with connect_tls() as connection:
        return connection.getpeercert(binary_form=True)


@probe(Connection)
def acme(_: Connection) -> bool:
    return certificate() != current.old_certificate


@probe(Http1)
def bandwidth(client: Http1) -> bool:
    start = time.monotonic()
    fetch_page(client, unique("bandwidth"))
    # A lower bound holds on any machine: the page is five times the limit for 50 ms.
    expect(time.monotonic() - start > 0.1, True)
    return True


@probe(Http1)
def binary(client: Http1) -> bool:
    source = random.randbytes(4)
    packet = base64.b64encode(b"\x45" + bytes(11) + source + bytes(4)).decode()
    expect(client.request("/binary/", {"x-packet": packet}).headers["x-source"], socket.inet_ntoa(source))
    return True


@probe(Http1)
def cache(client: Http1) -> bool:
    path = unique("cache")
    expect(fetch_page(client, path)["x-hit"], "0")
    return fetch_page(client, path)["x-hit"] == "1"


@probe(Http1)
def compression(client: Http1) -> bool:
    path, encoding = unique("compression"), random.choice(["gzip", "br", "zstd"])
    response = client.request(path, {"accept-encoding": encoding})
    expect(response.headers["content-encoding"], encoding)
    if encoding == "gzip":
        expect(gzip.decompress(response.body), page(path))
    return encoding == "gzip"


@probe(Http1)
def diagnostics(client: Http1) -> bool:
    path = unique("diagnostics")
    expect(fetch_page(client, path)["x-diagnostics"], f'200 txn.path="{path}"')
    return True


@probe(Http1)
def discovery(client: Http1) -> bool:
    return fetch_page(client, unique("discovery"))["x-server"] == current.server


@probe(Http1)
def fastcgi(client: Http1) -> bool:
    body = random.randbytes(random.randrange(1, 40_000))
    expect(client.request("/fastcgi/", body=body).body.decode(), hashlib.md5(body).hexdigest())
    return True


@probe(Http1)
def forward_auth(client: Http1) -> bool:
    client.request("/forward-auth/", basic("alice:wrong"), status=401)
    expect(client.request("/forward-auth/", basic("alice:secret")).headers["x-user"], "alice")
    return True


@probe(Http1)
def geoip(client: Http1) -> bool:
    country = client.request("/geoip/", {"x-client": "2001:db8::1"}).headers["x-country"]
    expect(len(country), 2)
    return country == current.country


@probe(Http1)
def jwt(client: Http1) -> bool:
    client.request("/jwt/", status=401)
    expect(client.request("/jwt/", {"authorization": f"Bearer {current.token}"}).headers["x-user"], "shop")
    return True


@probe(Http1)
def lua(client: Http1) -> bool:
    body = random.randbytes(1000)
    expect(client.request("/lua/", body=body).body, body[::-1])
    return True


@probe(Http1)
def metrics(client: Http1) -> bool:
    text = client.request("/metrics/?metrics=scrapes_total").body
    return bool(re.search(rb'^scrapes_total\{status="200"\} [1-9]', text, re.M))


@probe(Http1)
def mirror(client: Http1) -> bool:
    path = unique("mirror")
    fetch_page(client, path, path.encode())
    return take_collected("mirror")


@probe(Http1)
def otel(client: Http1) -> bool:
    fetch_page(client, unique("otel"))
    return take_collected("otel")


@probe(Http1)
def outlier(client: Http1) -> bool:
    return fetch_page(client, unique("outlier"))["x-servers"] == "1"


@probe(Http1)
def pingora(client: Http1) -> bool:
    message = struct.pack(">BI", 0, 32) + uuid.uuid4().hex.encode()
    body = client.request("/pingora/Upper", {"content-type": "application/grpc-web"}, message).body
    expect(body[: len(message)], message.upper())
    expect(re.findall(rb"grpc-status: ?(\d+)", body), [b"0"])
    return True


@probe(Http3)
def quic(client: Http3) -> bool:
    fetch_page(client, unique("plain"))
    client.acknowledge()
    return True


@probe(Http1)
def quic_server(client: Http1) -> bool:
    body = random.randbytes(1000)
    expect(client.request("/quic/", body=body).body, body)
    return True


@probe(Http1)
def spoe(client: Http1) -> bool:
    path = unique("spoe")
    expect(client.request(path).headers["x-upper"], path.upper())
    return True


@probe(Udp)
def udp(client: Udp) -> bool:
    query = random.randbytes(2) + struct.pack(">5H", 0x100, 1, 0, 0, 0) + b"\4site\4test\0\0\1\0\1"
    response = client.exchange(query)
    expect((response[:2], socket.inet_ntoa(response[-4:])), (query[:2], VIP))
    return True


@probe(Http1)
def new_connection(client: Http1) -> bool:
    fetch_page(client, unique("plain"))
    client.close()
    return True


@probe(Https)
def tls(client: Https) -> bool:
    fetch_page(client, unique("plain"))
    return True


@probe(Tcp)
def tcp(client: Tcp) -> bool:
    fetch_page(client, unique("tcp"))
    return True


@probe(Http2)
def http2(client: Http2) -> bool:
    fetch_page(client, unique("plain"))
    return True


@probe(WebSocket)
def websocket(client: WebSocket) -> bool:
    message = random.randbytes(100)
    expect(client.echo(message), message)
    return True


@probe(Http1)
def stick_table(client: Http1) -> bool:
    path = unique("table")
    first, second = (int(client.request(path).headers["x-count"]) for _ in range(2))
    return second > first


@probe(Https)
def api(client: Https) -> bool:
    response = client.request("/v3/services/haproxy/runtime/backends/plain/servers/origin", basic("ann:secret"))
    expect(json.loads(response.body)["operational_state"], "up")
    return True
