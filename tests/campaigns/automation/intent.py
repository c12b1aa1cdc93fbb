"""What the tools intend, and its comparison with a node's responses and files."""

import random
import ssl
from dataclasses import dataclass, field, replace

from lab.certificates import public_blocks
from lab.cluster import CONFIG, SERVER_PORT, Node, differences, fetch, section
from lab.messages import HOST
from lab.sockets import connect, shared_tls_context

PORT = 80
TLS_PORT = 443
CHALLENGE_PORT = 8402
CERTIFICATE = "site.pem"
SERVERS = {name: f"10.80.0.{number}" for number, name in enumerate("abc", 11)}
PATHS = ("/p", "/q")
BACKENDS = ("blue", "green")
# The addresses that Ansible may deny. fail2ban bans others.
UNWANTED = tuple(f"10.81.200.{number}" for number in (1, 2, 3))
# The longest cycle of `roundrobin`, with the weights 20, 20 and 10, and one more.
BALANCED_REQUESTS = 6
PROXIES = f"""\
defaults
    mode http
    balance roundrobin
    timeout connect 5s
    timeout client 30s
    timeout server 30s
frontend site
    bind :{PORT}
    bind :{TLS_PORT} ssl crt {CERTIFICATE}
    log stdout format raw local0
    log-format "offence %HP %ci"
    http-request set-log-level silent unless {{ path_beg /login/ }}
    http-request return status 200 content-type text/plain string banned if {{ src -f banned.lst }}
    http-request return status 200 content-type text/plain string denied if {{ src -f denied.lst }}
    http-request return status 200 content-type text/plain string admitted if {{ path /user }}
    http-request deny deny_status 401 if {{ path_beg /login/ }}
    use_backend certbot if {{ path_beg /.well-known/acme-challenge/ }}
    use_backend %[path,map(routes.map,none)] unless {{ path / }}
    default_backend app
backend certbot
    server n1 10.80.0.1:{CHALLENGE_PORT}
"""
# What a client gets while each jail bans it. A 403 would not show which list has the address.
BAN_RESPONSES = {"stored": "banned", "runtime": "denied"}


@dataclass(frozen=True)
class Site:
    """The contents of the files that Ansible manages. The server `a` is always there."""

    weights: dict[str, int] = field(default_factory=lambda: {"a": 10, "b": 10})
    disabled: frozenset[str] = frozenset()
    routes: dict[str, str] = field(default_factory=lambda: {"/p": "blue"})
    denied: frozenset[str] = frozenset(UNWANTED[:1])

    def changed(self, draw: random.Random) -> "Site":
        """Returns a site that differs in one setting or entry."""
        name = draw.choice("bc")
        path = draw.choice(PATHS)
        sites = [
            replace(self, weights=self.weights | {draw.choice(list(SERVERS)): draw.choice([10, 20])}),
            replace(self, weights={other: weight for other, weight in self.weights.items() if other != name}),
            replace(self, disabled=self.disabled ^ ({name} & set(self.weights))),
            replace(self, routes=self.routes | {path: draw.choice(BACKENDS)}),
            replace(self, routes={other: backend for other, backend in self.routes.items() if other != path}),
            replace(self, denied=self.denied ^ {draw.choice(UNWANTED)}),
        ]
        return draw.choice([site for site in sites if site != self])

    def files(self, start: str) -> dict[str, str]:
        """Returns the text of each file. `start` precedes the proxies."""
        config = start + PROXIES
        for name in *BACKENDS, "none":
            config += section(f"backend {name}", [f"http-request return status 200 content-type text/plain string {name}"])
        servers = [
            f"server {name} {SERVERS[name]}:{SERVER_PORT} weight {weight}" + " disabled" * (name in self.disabled)
            for name, weight in sorted(self.weights.items())
        ]
        return {
            CONFIG: config + section("backend app", servers),
            "denied.lst": "".join(f"{address}\n" for address in sorted(self.denied)),
            "routes.map": "".join(f"{path} {backend}\n" for path, backend in sorted(self.routes.items())),
        }


@dataclass(frozen=True)
class Intent:
    site: Site
    # The text of Ansible's files.
    files: dict[str, str]
    # The jail of each address that fail2ban lists as banned.
    bans: dict[str, str]
    # Every address that has ever been banned.
    offenders: list[str]
    # certbot's newest certificate.
    certificate: str

    def compare(self, node: Node) -> list[str]:
        address = node.address, PORT
        site = self.site
        responses = fetch(address, [*PATHS, *["/"] * BALANCED_REQUESTS])
        actual: dict[str, object] = {
            "weights": node.weights("app"),
            "serving": sorted(set(responses[len(PATHS):])),
            "routes": responses[:len(PATHS)],
            "banned.lst on disk": sorted(set((node.directory / "banned.lst").read_text().split())),
        }
        expected: dict[str, object] = {
            "weights": site.weights,
            "serving": sorted(set(site.weights) - site.disabled),
            "routes": [site.routes.get(path, "none") for path in PATHS],
            "banned.lst on disk": sorted(client for client, jail in self.bans.items() if jail == "stored"),
        }
        refused = dict.fromkeys(site.denied, "denied") | {client: BAN_RESPONSES[jail] for client, jail in self.bans.items()}
        for client in *UNWANTED, *self.offenders:
            actual[client] = fetch(address, ["/user"], client)[0]
            expected[client] = refused.get(client, "admitted")

        found = differences(node.name, actual, expected)
        found += [f"{node.name} has another {name} on disk" for name, text in self.files.items() if (node.directory / name).read_text() != text]
        leaf = public_blocks(self.certificate)[0]
        if public_blocks((node.directory / CERTIFICATE).read_text())[:1] != [leaf]:
            found.append(f"{node.name} has another certificate on disk")
        with connect((node.address, TLS_PORT), 10) as connection, shared_tls_context().wrap_socket(connection, server_hostname=HOST) as stream:
            if stream.getpeercert(binary_form=True) != ssl.PEM_cert_to_DER_cert(leaf):
                found.append(f"{node.name} serves another certificate")
        return found
