"""Draws what a group of consecutive seeds shares: the cluster's layout, its network and its events."""
import random
from dataclasses import dataclass, replace

GROUP_SIZE = 5
ROUNDS = 4

# A round has three phases: calm steps, steps that open long connections, and steps during or after the event.
CALM, OPENING, EVENT = range(3)
LAST_PHASE = 3 * ROUNDS

VIPS = ("10.80.0.100", "10.80.0.101", "10.80.0.102")
ANYCAST = "10.82.0.100"
CLIENTS = "10.80.0.9"
SERVERS = "10.80.0.20"
MACHINES = {f"m{number}": f"10.80.0.2{number}" for number in range(1, 7)}  # the servers that DNS lists

LAYOUT_WEIGHTS = {"three": 4, "pair": 2, "five": 1, "spread": 2, "anycast": 1}
NETWORK_WEIGHTS = {"lan": 6, "slow": 2, "delay": 1, "loss": 1, "delay-and-loss": 1}
FAULTS = ("crash", "power-cut", "worker-crash", "pause", "link-cut")


@dataclass(frozen=True)
class Event:
    kind: str
    target: str  # "holder", "standby", "all", or the names of nodes with commas between them
    seconds: int = 0  # the length of a pause or link cut
    overlaps: bool = False  # whether steps run during the event, or only after it
    standby: int = 0  # selects one of the standbys


@dataclass(frozen=True)
class Scenario:
    group: int
    layout: str
    delay: float  # seconds, in each direction between two nodes
    loss: int  # percent of the packets between nodes
    is_slow: bool  # whether a node receives only 10 Mbit/s from the others
    has_load: bool
    events: tuple[Event, ...]

    def __str__(self) -> str:
        extras = {f"delay {self.delay * 1000:.0f} ms": self.delay, f"loss {self.loss} %": self.loss}
        extras |= {"slow links": self.is_slow, "load": self.has_load}
        return ", ".join([self.layout, *(name for name, value in extras.items() if value)])

    @property
    def nodes(self) -> list[str]:
        return node_names(self.layout)

    @property
    def vips(self) -> tuple[str, ...]:
        return VIPS if self.layout == "spread" else VIPS[:1]

    @property
    def addresses(self) -> tuple[str, ...]:
        """The addresses to which users connect."""
        return (ANYCAST,) if self.layout == "anycast" else self.vips

    @property
    def has_several_active_nodes(self) -> bool:
        return self.layout in ("spread", "anycast")

    @property
    def keeps_connections(self) -> bool:
        """Whether connections may stay open through an event. Those to an anycast address end with their route."""
        return self.layout != "anycast"

    @property
    def lag(self) -> float:
        """Seconds within which a change must reach the other nodes. With loss, TCP may have to retransmit twice."""
        return 0.05 + self.delay + (0.7 if self.loss else 0) + (0.15 if self.is_slow else 0)


def node_names(layout: str) -> list[str]:
    return [f"n{number + 1}" for number in range({"pair": 2, "five": 5}.get(layout, 3))]


def draw(group: int, layout: str | None, network: str | None, is_upgrade: bool) -> Scenario:
    """Returns a group's scenario. A given `layout` or `network` replaces the one that is drawn."""
    rng = random.Random(f"scenario {group}")
    drawn_layout, drawn_network = weighted(rng, LAYOUT_WEIGHTS), weighted(rng, NETWORK_WEIGHTS)
    layout, network = layout or drawn_layout, network or drawn_network
    delay, loss, has_load = rng.choice([0.002, 0.005, 0.01]), rng.choice([1, 2]), rng.random() < 0.3

    events = upgrade(rng, node_names(layout)) if is_upgrade else [disturbance(rng) for _ in range(ROUNDS)]
    if layout == "anycast":
        # A step-down does not affect an anycast address. Requests that race with a withdrawal are the router's matter.
        events = [replace(event, kind="maintenance") if event.kind == "step-down" else event for event in events]
        events = [replace(event, overlaps=event.kind in (*FAULTS, "reload", "push")) for event in events]
    delay, loss = delay * ("delay" in network), loss * ("loss" in network)
    return Scenario(group, layout, delay, loss, network == "slow", has_load, tuple(events))


def weighted(rng: random.Random, weights: dict[str, int]) -> str:
    return rng.choices(list(weights), list(weights.values()))[0]


def disturbance(rng: random.Random) -> Event:
    menu = [("step-down", "holder")] * 4 + [("maintenance", "holder")] * 2 + [("push", "all")] * 2
    menu += [("reload", "all"), ("new-worker", "holder"), ("rolling-restart", "all"), ("worker-crash", "holder")]
    for kind in "restart", "stop", "crash", "power-cut", "pause", "link-cut":
        menu += [(kind, "holder"), (kind, "standby")]

    kind, target = rng.choice(menu)
    seconds = {"pause": 1, "link-cut": rng.choice([1, 3])}.get(kind, 0)
    return Event(kind, target, seconds, overlaps=bool(seconds) or rng.random() < 0.5, standby=rng.randrange(4))


def upgrade(rng: random.Random, nodes: list[str]) -> list[Event]:
    """Upgrades the nodes in random order. Step-downs in the mixed cluster fill the other rounds."""
    kind = rng.choice(["upgrade-by-restart", "upgrade-by-reload"])
    rng.shuffle(nodes)
    batches = min(len(nodes), ROUNDS - 1)
    events = [Event(kind, ",".join(nodes[index::batches])) for index in range(batches)]
    while len(events) < ROUNDS:
        events.insert(rng.randrange(1, len(events)), Event("step-down", "holder"))
    return [replace(event, overlaps=rng.random() < 0.5) for event in events]
