"""Faults, each composed from independent dimensions. Only the clients decide whether a fault does harm."""
from dataclasses import dataclass
from random import Random
from typing import TypeVar

from sites import Site

T = TypeVar("T")

ERROR_STATUSES = (302, 400, 401, 403, 404, 429, 431, 500, 500, 502, 503, 503, 504)
CERTIFICATE_DEFECTS = ("expired", "premature", "untrusted", "misnamed")


def draw_share(random: Random, members: tuple[T, ...]) -> tuple[T, ...]:
    """Returns all, half or a quarter of `members`."""
    count = max(1, round(len(members) * random.choice((1, 1, 0.5, 0.25))))
    return tuple(members[index] for index in sorted(random.sample(range(len(members)), count)))


def draw_servers(random: Random, site: Site) -> tuple[str, ...]:
    return site.servers if random.random() < 0.4 else draw_share(random, random.choice(site.routes).servers)


def describe_share(part: tuple[T, ...], whole: tuple[T, ...], noun: str) -> str:
    return f"{len(part)} of {len(whole)} {noun}"


@dataclass(frozen=True)
class ServerFault:
    servers: tuple[str, ...]
    stage: str  # how far the server gets: "listen", "accept", "request", "garbage", "head", "body" or "complete"
    ending: str  # what follows an incomplete stage: "close", "reset" or "hang"
    status: int  # of a complete response
    delay: float  # seconds before a complete response
    clients: tuple[int, ...]
    probability: float  # for each request or connection

    def label(self) -> str:
        if self.stage == "listen":
            return "stopped"
        if self.stage != "complete":
            return f"{self.ending} after {self.stage}"
        return "late" if self.delay else f"{self.status // 100}xx"

    def describe(self, site: Site) -> str:
        detail = f" ({f'{self.delay} s' if self.delay else self.status})" * (self.stage == "complete")
        return (f"{self.label()}{detail} on {describe_share(self.servers, site.servers, 'servers')}, "
                f"for {self.probability:.0%} of the requests of {describe_share(self.clients, site.clients, 'clients')}")


def draw_server_fault(random: Random, site: Site) -> ServerFault:
    # No proxy can recognise wrong content in a protocol that it does not parse.
    stages = ["listen", "request", "request", "complete"]
    if site.protocol != "udp":
        stages.append("accept")
    if site.is_http:
        stages += ["garbage", "head", "body", "complete", "complete", "complete"]
    stage = random.choice(stages)

    is_late = stage == "complete" and (not site.is_http or random.random() < 0.25)
    is_selective = stage not in ("listen", "accept") and random.random() < 0.3
    return ServerFault(
        servers=draw_servers(random, site),
        stage=stage,
        ending="hang" if site.protocol == "udp" else random.choice(("close", "reset", "hang")),
        status=random.choice(ERROR_STATUSES) if stage == "complete" and not is_late else 200,
        delay=random.choice((0.5, 8, 20)) if is_late else 0,
        clients=draw_share(random, site.clients) if is_selective else site.clients,
        probability=1 if stage == "listen" else random.choice((1, 1, 1, 0.5, 0.25)),
    )


@dataclass(frozen=True)
class NetworkFault:
    direction: str  # "to servers", "from servers" or "to clients"
    packets: str  # "all", "new", "large" or "half"
    action: str  # "drop" or "reject"
    servers: tuple[str, ...] = ()
    clients: tuple[int, ...] = ()

    def label(self) -> str:
        return f"{self.action} {self.packets} {self.direction}"

    def describe(self, site: Site) -> str:
        if self.clients:
            return f"{self.label()}, for {describe_share(self.clients, site.clients, 'clients')}"
        return f"{self.label()}, for {describe_share(self.servers, site.servers, 'servers')}"


def draw_network_fault(random: Random, site: Site) -> NetworkFault:
    # Clients whose packets never reach lb cannot be distinguished from absent ones, so their connections still open.
    if site.protocol != "udp" and random.random() < 0.1:
        return NetworkFault("to clients", "large", "drop", clients=draw_share(random, site.clients))
    servers = draw_servers(random, site)
    if random.random() < 0.4:
        return NetworkFault("from servers", random.choice(("all", "large", "half")), "drop", servers)
    packets = random.choice(("all", "half") if site.protocol == "udp" else ("all", "new", "half"))
    return NetworkFault("to servers", packets, random.choice(("drop", "reject")), servers)


@dataclass(frozen=True)
class CertificateFault:
    owner: str  # "lb", "servers" or "clients"
    defect: str
    servers: tuple[str, ...] = ()
    clients: tuple[int, ...] = ()

    def label(self) -> str:
        return f"{self.defect} on {self.owner}"

    def describe(self, site: Site) -> str:
        if self.servers:
            return f"{self.defect} on {describe_share(self.servers, site.servers, 'servers')}"
        if self.clients:
            return f"{self.defect} on {describe_share(self.clients, site.clients, 'clients')}"
        return self.label()


def draw_certificate_fault(random: Random, site: Site) -> CertificateFault | None:
    """Returns None if the site lacks the drawn certificate."""
    owner = random.choice(("lb", "servers", "clients", "clients"))
    defect = random.choice(CERTIFICATE_DEFECTS)
    if owner == "lb" and site.has_tls:
        return CertificateFault(owner, defect)
    if owner == "servers" and site.has_server_tls:
        return CertificateFault(owner, defect, servers=draw_servers(random, site))
    if owner == "clients" and site.has_client_certificates and defect != "misnamed":
        return CertificateFault(owner, defect, clients=draw_share(random, site.clients))
    return None


@dataclass(frozen=True)
class ScriptFault:
    """A failure of a Lua action that approves each request or connection."""

    failure: str  # "raises", "returns", "sleeps" or "aborts"
    consequence: str  # of a missing approval: "denied", "unrouted" or "ignored"
    clients: tuple[int, ...]

    def label(self) -> str:
        return f"{self.failure}, {self.consequence}"

    def describe(self, site: Site) -> str:
        return f"{self.label()}, for {describe_share(self.clients, site.clients, 'clients')}"


def draw_script_fault(random: Random, site: Site) -> ScriptFault:
    failure = random.choice(("raises", "returns", "sleeps", "aborts"))
    return ScriptFault(failure, random.choice(("denied", "denied", "unrouted", "ignored")), draw_share(random, site.clients))
