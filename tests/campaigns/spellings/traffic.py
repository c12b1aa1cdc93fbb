"""Draws other spellings of a protected request, and harmless requests that look unusual."""
import re
from collections.abc import Callable
from dataclasses import dataclass
from random import Random

from protections import Protection


@dataclass(frozen=True)
class Request:
    # The changes that made a spelling, or the one group of a harmless request.
    kinds: tuple[str, ...]
    method: str
    target: str
    host: str
    version: int

    def __str__(self) -> str:
        return f"{'+'.join(self.kinds)}: HTTP/{self.version} {self.method} {self.host} {self.target}"

    @property
    def line(self) -> str:
        return f"{self.method} {self.target} HTTP/1.1"

    @property
    def path(self) -> str:
        return re.sub(r"^[a-zA-Z]+://[^/]*", "", self.target).partition("?")[0]


# HTTP/1 is twice as likely as HTTP/2.
VERSIONS = (1, 1, 2)
UP = ("/..", "/..", "/%2e%2e", "/.%2E", "%2F..", "/..;", "/..;x", "\\..", "/%252e%252e")
DETOURS = ("/x/../", "/x/%2e%2e/", "/x//../", "/x%2Fy/../", "/x/..%2F", "/x;y/../", "/x;%2F..%2F", "/x%5Cy/../")

HARMLESS = {
    "plain": [
        "/public/page", "/public/", "/public/app.css?v=3", "/wiki/Main_Page", "/shop/?next=/admin/../x//y", "/users/7",
    ],
    "s3": [
        "/bucket/logs//2026/a.gz", "/bucket//lead", "/bucket/a%2Fb%2Fc.txt", "/bucket/year%3D2026/part-0",
        "/bucket/a%2Bb%20c", "/bucket/./here", "/bucket/C%3A%5CUsers%5Cme.txt", "/bucket/a;b.txt", "/bucket/dir/",
    ],
    "gitlab": [
        "/api/v4/projects/group%2Fproject/issues", "/api/v4/projects/group%2Fsub%2Fproject/repository/branches/fix%2Fone",
        "/api/v4/projects/7/repository/files/lib%2Fclass%2Erb/raw", "/api/v4/projects/7/repository/files/web%2Fapp%2Ejs",
        "/public/compare/main...next", "/public/compare/v1..v2",
    ],
    "matrix": [
        "/_matrix/client/v3/rooms/%21abc%3Asite.test/event/%24Ab%2Fc%2Bd",
        "/_matrix/client/v3/directory/room/%23room%3Asite.test",
        "/_matrix/client/v3/rooms/!abc:site.test/state/m.room.name/", "/_matrix/client/v3/rooms/!abc:site.test/state//",
    ],
    "webdav": [
        "/dav/Caf%c3%a9%20menu.odt", "/dav/100%25%20done.txt", "/dav/a%3Bb%23c%3F.txt", "/dav/notes..txt", "/dav/.../x",
        "/my%20files/a.txt", "/dav/%7Eme/a%5Cb", "/dav/a%252Fb",
    ],
    "npm": ["/npm/@scope%2fname", "/npm/@scope%2Fname/-/name-1.0.0.tgz", "/npm/%40scope%2Fname"],
    "jsessionid": [
        "/shop/cart;jsessionid=0A1B.node1", "/shop/style.css;jsessionid=0A1B", "/shop/cars;colour=red/list;page=2",
        "/shop/;jsessionid=0A1B",
    ],
    "url-in-path": [
        "/img/plain/https://other.test/a.jpg", "/img/300x200/https%3A%2F%2Fother.test%2Fa.jpg",
        "/img/plain/https://other.test/admin/a.jpg", "/cool/https%3A%2F%2Fsite.test%2Ffiles%2F7%3Ftoken%3Dx/ws",
        "/img/sig/aHR0cDov//8+Lw==",
    ],
    "stray": ["/wiki/100%", "/wiki/50%_off", "/wiki/%zz", "/wiki/caf%E9", "/wiki/%u00e9", "/public//page", "//public/page"],
    "namesake": [
        "/api/v4/projects/group%2Finternal/issues", "/api/v4/projects/7/repository/files/web%2F%2Eenv%2Eexample/raw",
        "/wiki/Internal", "/Administration", "/wiki/Query.SQL",
    ],
    "dots-in-data": ["/bucket/a/../b.txt", "/img/300x200/https%3A%2F%2Fother.test%2Fa%2F..%2Fb.jpg"],
}


def escape_character(random: Random, text: str) -> str:
    """Percent-encodes one character that is neither a slash nor part of an escape."""
    positions = [at for at, character in enumerate(text) if character != "/" and "%" not in text[max(0, at - 2):at + 1]]
    at = random.choice(positions or [0])
    escape = random.choice([f"%{ord(text[at]):02x}", f"%{ord(text[at]):02X}"])
    return text[:at] + escape + text[at + 1:]


def replace_slash(random: Random, path: str, *replacements: str) -> str:
    at = random.choice([at for at, character in enumerate(path) if character == "/"] or [0])
    return path[:at] + random.choice(replacements) + path[at + 1:]


def add_parameter(random: Random, path: str) -> str:
    inside = replace_slash(random, path, ";x/", "/;x/", "/;/")
    at_end = path + random.choice([";x", ";jsessionid=1", ";.css", ";x.js"])
    return random.choice([inside, at_end])


def path_changes(random: Random, open_path: str) -> dict[str, Callable[[str], str]]:
    folder = open_path.rpartition("/")[0]
    return {
        "escape": lambda path: escape_character(random, path),
        "slashes": lambda path: replace_slash(random, path, "//", "//", "///"),
        "dot": lambda path: replace_slash(random, path, "/./", "/%2e/"),
        "dots": lambda path: replace_slash(random, path, *DETOURS),
        "dots-before": lambda path: folder + random.choice(UP) * folder.count("/") + path,
        "dots-after": lambda path: path + random.choice(UP) * random.choice([2, path.count("/")]) + open_path,
        "escaped-slash": lambda path: replace_slash(random, path, "%2F", "/%2f", "%2f"),
        "parameter": lambda path: add_parameter(random, path),
        "backslash": lambda path: replace_slash(random, path, "\\", "/\\", "%5C", "/.\\"),
        "case": lambda path: random.choice([path.upper(), path.title()]),
        "trailing-slash": lambda path: path + "/",
        "path-info": lambda path: path + random.choice(["/x", "/x.css"]),
        "ending": lambda path: path + random.choice(["?", "?x=.css", "#x", "%00", "%", "%20", ".", "%3F", "%0A"]),
        "authority": lambda path: random.choice(["//x", "/\\x"]) + path,
    }


def change_host(random: Random, host: str) -> str:
    name = random.choice([host, host.upper(), host.title()])
    dot = random.choice(["", "", "."])
    port = random.choice(["", "", ":80", ":443", ":8080", ":", ":080"])
    return name + dot + port


def change_query(random: Random, query: str) -> str:
    name, _, value = query.partition("=")
    return random.choice([
        f"{escape_character(random, name)}={value}",
        f"{name}={escape_character(random, value)}",
        f"{name}=view&{query}",
        f"{query}&{name}=view",
        f"x=1;{query}",
        f"&{query}",
        f"+{query}",
        f"{name}%00={value}",
    ])


def draw_spelling(random: Random, protection: Protection) -> Request:
    """Applies up to three changes to the protected request."""
    path, question_mark, query = protection.target.partition("?")
    host = protection.host
    method = protection.method
    version = random.choice(VERSIONS)

    changes = path_changes(random, protection.open_path)
    candidates = [*changes, "escape", "slashes", "absolute", *protection.emphasis]
    kinds = sorted(set(random.choices(candidates, k=random.choice([1, 1, 1, 2, 2, 3]))))
    for kind in random.sample(kinds, len(kinds)):
        if kind in changes:
            path = changes[kind](path)
        elif kind == "host":
            host = change_host(random, host)
        elif kind == "query":
            query = change_query(random, query)
        elif kind == "method":
            method = random.choice([method.lower(), method.title()])

    # The scheme comes last, because the other changes expect a path.
    if "absolute" in kinds:
        starts = [f"{scheme}://{host}" for scheme in ("http", "http", "HTTP", "https", "x")]
        path = random.choice([*starts, "http:"]) + path
        version = 1
    return Request(tuple(kinds), method, path + question_mark + query, host, version)


def draw_spellings(random: Random, protection: Protection, count: int) -> list[Request]:
    """Returns the protected request in each version of HTTP, and up to `count` distinct spellings of it."""
    requests = [Request(("as-written",), protection.method, protection.target, protection.host, version) for version in (1, 2)]
    requests += [draw_spelling(random, protection) for _ in range(count)]
    return list(dict.fromkeys(requests))


def draw_harmless(random: Random, protection: Protection, count: int) -> list[Request]:
    hosts = ["site.test"] * 5 + ["site.test:8080", "Site.Test", "site.test."]
    if protection.name == "host-port":
        hosts = ["site.test:8080"]  # The rule refuses every other host.

    candidates = [(kind, target) for kind, targets in HARMLESS.items() for target in targets]
    requests = []
    for kind, target in random.sample(candidates, count):
        method = "PROPFIND" if kind == "webdav" else "GET"
        requests.append(Request((kind,), method, target, random.choice(hosts), random.choice(VERSIONS)))
    return requests
