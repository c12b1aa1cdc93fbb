"""What a seed draws."""
from dataclasses import dataclass
from random import Random

import edits
import faults
import sites
from edits import Edit
from faults import CertificateFault, NetworkFault, ScriptFault, ServerFault
from sites import Site

Fault = ServerFault | NetworkFault | CertificateFault | ScriptFault | Edit

KIND_WEIGHTS = {"none": 16, "servers": 24, "network": 9, "certificate": 7, "script": 6, "risky edit": 22, "benign edit": 16}


@dataclass(frozen=True)
class Scenario:
    seed: int
    site: Site
    kind: str
    fault: Fault | None
    is_from_start: bool  # otherwise the fault follows healthy traffic

    @property
    def moves_port(self) -> bool:
        """Returns whether clients are left at a closed port, which only the trial can notice."""
        return isinstance(self.fault, Edit) and self.fault.place == "bind port"

    @property
    def is_healthy(self) -> bool:
        return self.fault is None or (isinstance(self.fault, Edit) and self.fault.is_benign)

    def __str__(self) -> str:
        site = self.site
        protocol = site.protocol + "+tls" * (site.has_tls and site.protocol not in ("http2", "http3"))
        fault = f"{self.kind}: {self.fault.describe(site)}" if self.fault else "no fault"
        return f"{protocol}, {'new ' * site.is_habit_new}{site.habit}, {fault}{', from the start' * self.is_from_start}"


def draw_fault(random: Random, site: Site, kind: str) -> Fault | None:
    match kind:
        case "servers":
            return faults.draw_server_fault(random, site)
        case "network":
            return faults.draw_network_fault(random, site)
        case "certificate":
            return faults.draw_certificate_fault(random, site)
        case "script":
            return faults.draw_script_fault(random, site)
        case "risky edit" | "benign edit":
            return edits.draw(random, site, is_benign=kind == "benign edit")
    return None


def draw(seed: int) -> Scenario:
    random = Random(seed)
    protocol = random.choice(sites.PROTOCOLS)
    habit = sites.draw_habit(random, protocol)
    kinds = [kind for kind in KIND_WEIGHTS if protocol != "udp" or kind not in ("certificate", "script")]
    kind = random.choices(kinds, [KIND_WEIGHTS[kind] for kind in kinds])[0]
    is_from_start = kind not in ("none", "benign edit") and random.random() < 0.2

    # A certificate's fault needs a site that has the certificate, and a port can only move in a push.
    while True:
        site = sites.draw(random, protocol, habit)
        fault = draw_fault(random, site, kind)
        drawn = Scenario(seed, site, kind, fault, is_from_start)
        if (fault or kind == "none") and not (drawn.moves_port and is_from_start):
            return drawn
