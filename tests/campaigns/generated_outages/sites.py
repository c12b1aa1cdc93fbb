"""A healthy site and its clients' habit, as a seed draws them."""
from dataclasses import dataclass
from random import Random

PROTOCOLS = ("http1", "http2", "http3", "grpc", "websocket", "tcp", "passthrough", "udp", "fastcgi")
HABITS = ("steady", "sparse", "uploads", "polls", "logins", "cancels", "scanners")
OPAQUE_PROTOCOLS = ("tcp", "passthrough", "udp")  # lb forwards these without parsing them

HOST = "site.test"
ADDRESS = "127.0.0.1"
SERVER_PORT = 9000
SCANNER_NETWORK = "127.66.0.0/16"
LONGEST_WAIT_SECONDS = 7  # of a long poll or a slow upload


def client_address(client: int) -> str:
    return f"127.1.{client + 1}.{client + 10}"


@dataclass(frozen=True)
class Route:
    """A part of the site that has its own backend and its own clients."""

    name: str
    port: int
    servers: tuple[str, ...]
    clients: tuple[int, ...]


@dataclass(frozen=True)
class Site:
    protocol: str
    routes: tuple[Route, ...]
    has_tls: bool  # whether lb terminates TLS
    has_client_certificates: bool
    has_server_tls: bool  # whether the servers terminate TLS
    has_checks: bool
    has_redispatch: bool
    balance: str
    threads: int
    server_timeout: int

    habit: str
    habitual_clients: tuple[int, ...]  # the other clients are steady
    is_habit_new: bool  # whether the habit only starts with the fault
    patience: int  # seconds that a client waits beyond the expected time
    requests_per_connection: int

    @property
    def is_http(self) -> bool:
        return self.protocol not in OPAQUE_PROTOCOLS

    @property
    def clients(self) -> tuple[int, ...]:
        return tuple(client for route in self.routes for client in route.clients)

    @property
    def servers(self) -> tuple[str, ...]:
        return tuple(server for route in self.routes for server in route.servers)


def draw_habit(random: Random, protocol: str) -> str:
    impossible = ["logins"] * (protocol in OPAQUE_PROTOCOLS) + ["uploads"] * (protocol == "udp")
    return random.choice([habit for habit in HABITS if habit not in impossible])


def draw_routes(random: Random, protocol: str, client_count: int) -> tuple[Route, ...]:
    def servers(network: int) -> tuple[str, ...]:
        return tuple(f"127.2.{network}.{number + 1}" for number in range(random.randint(1, 4)))

    clients = tuple(range(client_count))
    api_clients = random.choice((0, client_count // 4, client_count // 2))
    shop = Route("shop", 8001, servers(1), clients[api_clients:])
    if not api_clients:
        return (shop,)
    has_own_port = protocol in OPAQUE_PROTOCOLS or random.random() < 0.3
    return shop, Route("api", 8002 if has_own_port else shop.port, servers(2), clients[:api_clients])


def draw(random: Random, protocol: str, habit: str) -> Site:
    client_count = 8 if habit == "sparse" else random.choice((10, 12))
    has_tls = protocol in ("http2", "http3") or (protocol not in ("passthrough", "udp") and random.random() < 0.4)
    has_server_tls = protocol == "passthrough" or (protocol not in ("fastcgi", "udp") and random.random() < 0.2)
    habitual_count = client_count if habit == "sparse" else random.choice((client_count // 3, client_count))

    # Handshakes take most of the CPU time, so clients keep the expensive connections longer.
    reuse = (15, 100) if protocol == "http3" else (5, 100) if has_tls or has_server_tls else (1, 5, 100)
    return Site(
        protocol=protocol,
        routes=draw_routes(random, protocol, client_count),
        has_tls=has_tls,
        has_client_certificates=has_tls and random.random() < 0.2,
        has_server_tls=has_server_tls,
        has_checks=random.random() < 0.5,
        has_redispatch=random.random() < 0.5,
        balance=random.choice(("roundrobin", "roundrobin", "leastconn", "source", "random")),
        threads=random.choice((1, 2)),
        server_timeout=random.choice((LONGEST_WAIT_SECONDS + 3 if habit in ("uploads", "polls") else 3, 60)),
        habit=habit,
        habitual_clients=tuple(sorted(random.sample(range(client_count), habitual_count))),
        is_habit_new=habit not in ("steady", "sparse") and random.random() < 0.3,
        patience=random.choice((3, 5)),
        requests_per_connection=random.choice(reuse),
    )
