"""Draws requests and replies that are likely to match a configuration's rules."""
import base64
import random
import re
from dataclasses import replace

from .case import CLEAR_PORT, COOKIE_JAR, NO_RESPONSE, SOURCES, TLS_PORT, Client, Exchange, Headers

EXCHANGES = 16
METHODS = ["GET"] * 10 + ["POST"] * 3 + ["HEAD", "PUT", "OPTIONS", "DELETE"]
STATUSES = [200] * 24 + [201, 204, 301, 302, 304, 401, 404, 404, 500, 503, NO_RESPONSE]
PATH_ENDINGS = ["/", "/users", "/a.png", "/i.php", "//x", "/a%20b", "/../x"]
QUERIES = [""] * 7 + ["?id=7", "?id=s2", "?q=a+b%21&id=alpha", "?id=", "?"]
CONTENT_TYPES = ["text/html; charset=utf-8", "text/plain", "application/json", "image/png"]
LOGINS = ["Basic " + base64.b64encode(pair).decode() for pair in (b"alice:secret", b"bob:word", b"alice:wrong")]
REQUEST_HEADERS = {
    "User-Agent": ["curl/8.5.0", "Mozilla/5.0 (X11; Linux) (KHTML, like Gecko)", "Somebot/2.1"],
    "Authorization": [*LOGINS, "Bearer abc.def"],
    "Accept-Encoding": ["gzip", "gzip, deflate, br", "deflate;q=1, gzip;q=0.5", "identity"],
    "Accept-Language": ["en-US,en;q=0.9"],
    "Cookie": [
        "sid=alpha", "SRV=c1", "lang=en; SRV=c2; sid=beta", "sid=c2~alpha; lang=de", "SRV=gone", COOKIE_JAR, COOKIE_JAR,
    ],
    "X-Forwarded-For": ["10.9.8.7", "198.51.100.1, 10.0.0.1", "2001:db8::1", "unknown"],
    "X-Forwarded-Proto": ["https", "http"],
    "X-Real-IP": ["198.51.100.7"],
    "X-Key": ["alpha", "b2", "42", ""],
    "Referer": ["http://example.com/a?b=c"],
}
RARE_REQUEST_HEADERS = [
    ("If-None-Match", '"v1"'),
    ("Cache-Control", "no-cache"),
    ("X_Old", "1"),
    ("Range", "bytes=0-4"),
    ("Connection", "close"),
    ("Connection", "keep-alive"),
    ("Connection", "keep-alive"),
]
RESPONSE_HEADERS = {
    "Server": ["app/1.0"],
    "X-Powered-By": ["PHP/8"],
    "ETag": ['"v1"', 'W/"v1"'],
    "Vary": ["Accept-Encoding", "Cookie"],
    "Set-Cookie": [
        "sid=alpha; Path=/", "sid=beta; Expires=Wed, 01 Jan 2042 00:00:00 GMT; HttpOnly", "lang=en", "SRV=own",
    ],
    "Cache-Control": ["max-age=600", "public, max-age=600", "private", "no-store", "no-cache"],
}
REPEATABLE_HEADERS = ("X-Forwarded-For", "Set-Cookie", "Cookie")
# A header is more frequent if the configuration has its name, or this part of a keyword.
KEYWORDS = {
    "Accept-Encoding": "compression",
    "Authorization": "auth",
    "Cache-Control": "cache",
    "Cookie": "cook",
    "Set-Cookie": "cook",
}


class Traffic:
    def __init__(self, rng: random.Random, lines: list[str]) -> None:
        self.rng = rng
        self.config = "\n".join(lines).lower()
        self.paths = re.findall(r"(?<=[ ^])/[\w./-]+", self.config) + ["/", "/api", "/static/a.css"]
        self.hosts = re.findall(r"\b[a-z][\w.-]*\.(?:com|test)\b", self.config) + ["example.com", "www.example.com"]

    def exchanges(self) -> list[Exchange]:
        pick = self.rng.choice
        versions = ["1.1", "1.1", pick(["1.0", "1.1"])]
        clients = [Client(pick(SOURCES), pick([CLEAR_PORT, CLEAR_PORT, TLS_PORT]), version) for version in versions]
        clients.append(Client(pick(SOURCES), pick([CLEAR_PORT, TLS_PORT, TLS_PORT]), "2"))

        exchanges = []
        for _ in range(EXCHANGES):
            # Repetitions reach caches, limits and persistence.
            if exchanges and self._chance(0.3):
                exchanges.append(replace(pick(exchanges), client=pick(clients)))
            else:
                exchanges.append(self._exchange(pick(clients)))
        return exchanges

    def _exchange(self, client: Client) -> Exchange:
        pick = self.rng.choice
        host = pick(self.hosts)
        method = pick(METHODS)
        status = pick(STATUSES)
        headers = self._headers(REQUEST_HEADERS)
        if self._chance(0.35):
            headers.append(pick(RARE_REQUEST_HEADERS))

        return Exchange(
            client=client,
            method=method,
            host=pick([host.upper(), f"{host}:{client.port}"]) if self._chance(0.2) else host,
            target=self._path() + pick(QUERIES),
            headers=tuple(headers),
            upload=pick([0, 16, 16, 900]) if method in ("POST", "PUT") else 0,
            status=status,
            reply=self._reply(status, host),
            download=pick([0, 20, 20, 3000, 3000, 40000]),
            chunked=self._chance(0.2),
            last=self._chance(0.25),
        )

    def _path(self) -> str:
        path = self.rng.choice(self.paths)
        if self._chance(0.5):
            return path
        return self.rng.choice([path.upper(), *(path.rstrip("/") + ending for ending in PATH_ENDINGS)])

    def _reply(self, status: int, host: str) -> Headers:
        headers = [("Content-Type", self.rng.choice(CONTENT_TYPES)), *self._headers(RESPONSE_HEADERS)]
        if status in (201, 301, 302):
            headers.append(("Location", f"http://{host}/next"))
        if self._chance(0.08):
            headers.append(("Connection", "close"))
        return tuple(headers)

    def _headers(self, options: dict[str, list[str]]) -> list[tuple[str, str]]:
        headers = []
        for name, values in options.items():
            is_used = name.lower() in self.config or (name in KEYWORDS and KEYWORDS[name] in self.config)
            if not self._chance(0.6 if is_used else 0.2):
                continue
            headers.append((name, self.rng.choice(values)))
            if name in REPEATABLE_HEADERS and self._chance(0.2):
                headers.append((name, self.rng.choice(values)))
        # Only lb stores an IPv6 address in such a table, but both reduce a 6to4 address to IPv4.
        if "type ip " in self.config:
            return [(name, value.replace("2001:db8::", "2002:cb00:7109::")) for name, value in headers]
        return headers

    def _chance(self, probability: float) -> bool:
        return self.rng.random() < probability
