"""Generates servers that follow a name, and the successive contents of its zone."""
from random import Random

from framework import Case

from .check_cases import some

RESOLVE_NET = "resolve-net 127.1.0.2/31"
PREFERRED_ADDRESSES = {"127.1.0.2", "127.1.0.3"}
OPTIONS = ["resolve-opts allow-dup-ip", "resolve-opts ignore-weight", RESOLVE_NET, "weight 7", "disabled"]


def generate(random: Random) -> Case:
    is_service = random.random() < 0.5
    name = "_http._tcp.app.test" if is_service else "app.test:8080"
    line = f"server-template s {random.randint(1, 4)} {name} resolvers dns$ init-addr none"
    options = some(random, ["resolve-prefer ipv4"], 0.6) + some(random, OPTIONS, 0.15)

    # A period has either always or never elapsed.
    holds = [f"hold {status} {random.choice(['1ms', '1ms', '1h'])}" for status in ("nx", "refused", "other")]
    has_additional = random.random() < 0.6
    return {
        "family": "dns",
        "settings": ["balance roundrobin"],
        "resolvers": holds,
        "servers": [{"line": line, "options": options}],
        "steps": [zone(random, is_service, has_additional) for _ in range(3)],
    }


def zone(random: Random, is_service: bool, has_additional: bool) -> dict:
    if random.random() < 0.2:
        return {"error": random.choice(["NXDOMAIN", "REFUSED", "SERVFAIL"])}

    hosts = random.sample(range(1, 6), random.choice([0, 1, 1, 2, 2, 3, 4]))
    if is_service:
        services = [service(random, host) for host in hosts]
        # If all weights are 0, lb uses all servers and HAProxy none.
        if services and not any(record["weight"] for record in services):
            services[0]["weight"] = 1
        return {"SRV": services, "additional": has_additional}
    return {"A": hosts, "AAAA": random.choice([[], [], [], [1], [2, 1]]), "alias": random.random() < 0.2}


def service(random: Random, host: int) -> dict:
    return {"host": host, "port": random.choice([80, 80, 80, 81]), "weight": random.choice([0, 1, 256, 257, 65535])}
