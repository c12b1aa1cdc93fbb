"""Draws random steps. Keys and contents are few, so that writers collide, and the cheap steps are the frequent ones."""

import random

import pki
from clients import USERS
from formats import BANNED, CAS, CERTIFICATE, CRLS, ENCODINGS, LISTS, ROLES

# Successive seeds take turns with these sets of files, because a fault usually needs several steps on the same file.
FILE_SETS = [[BANNED, ROLES], [CRLS], [CAS], [BANNED, CERTIFICATE], [BANNED, ROLES, CERTIFICATE, CAS, CRLS]]
CA_BUNDLES = ["staff", "staff2", "staff2,staff", "staff,partners", "partners,staff2,staff"]


class Generator:
    def __init__(self, seed: int, size: int) -> None:
        self.rng = random.Random(seed)
        self.names = FILE_SETS[seed % len(FILE_SETS)]
        self.size = size

    def sometimes(self, option: str, chance: float) -> str:
        return f" {option}" if self.rng.random() < chance else ""

    def step(self) -> str:
        """Returns one step, or several that chance alone would rarely combine."""
        node = self.rng.randint(1, self.size)
        name = self.rng.choice(self.names)
        force = self.sometimes("--force", 0.15)
        manners = {"in-place": 0.25, "new-worker": 0.08, "cancelled": 0.15, "resolved": 0.7}
        manner = "".join(self.sometimes(option, chance) for option, chance in manners.items())
        weights = {
            f"revert 1 {name} {self.rng.choice([1, 1, 2, 3])}": 3,
            f"pull {node} {name}": 1,
            f"reload {node}": 4,
            f"restart {node}": 2 * self.size,
            f"stop {node}": self.size - 1,
            f"push {node}{manner}{force}": 9,
            f"store {node} {name}{force}": 2,
            f"rollback {node} {self.rng.choice([1, 1, 1, 2, 3])}{force}": 6,
            **(self.list_steps(node, name) if name in LISTS else self.tls_steps(node, name, force)),
        }
        return self.rng.choices(list(weights), list(weights.values()))[0]

    def list_steps(self, node: int, name: str) -> dict[str, float]:
        key = self.rng.choice(USERS[name])
        if name == BANNED:
            change = self.rng.choice("+-") + key
        else:
            change = self.rng.choice([f"-{key}", f"+{key}=user", f"+{key}=admin", f"+{key}=guest"])
        encoding = self.sometimes(self.rng.choice(list(ENCODINGS)), 0.6)
        return {
            f"checkout 1 {name} {change}{encoding}": 20,
            f"edit {node} {name} {change}{encoding}": 18,
            f"command {node} {name} {change}": 20,
            f"fail2ban {node} {name} {change}": 8,
            f"clear {node} {name}": 1,
            f"upload {node} {name} {change}{encoding}": 3,
            # Undoes the rollback of a push that has ended a command.
            f"command {node} {name} {change}; checkout 1 {name} -{key}; push {node}; rollback 1 1; rollback {node} 1": 0.4,
        }

    def tls_steps(self, node: int, name: str, force: str) -> dict[str, float]:
        change = name + self.tls_change(name)
        other = name + self.tls_change(name)
        return {
            f"checkout 1 {change}": 14,
            f"renew {node} {change}": 5,
            f"edit {node} {change}": 3 if name == CAS else 0,
            f"commit {node} {change}": 8,
            f"hook {node} {change}": 8,
            f"upload {node} {change}{force}": 8,
            f"checkout 1 {change}; push {node}; revert 1 {name} 1; push {node}": 1.5,
            f"upload {node} {change}; checkout 1 {other}; push {node} resolved": 1.5,
            f"{self.rng.choice(['commit', 'hook'])} {node} {change}; push {node}; rollback {node} 1": 1.5,
        }

    def tls_change(self, name: str) -> str:
        if name == CAS:
            return " " + self.rng.choice(CA_BUNDLES)
        if name == CRLS:
            issuer = self.rng.choice(list(pki.AUTHORITIES))
            return f" -{issuer}" if self.rng.random() < 0.15 else f" +{issuer}={self.rng.choice(pki.CRL_NUMBERS)}"
        return ""


def random_steps(seed: int, size: int, count: int) -> str:
    """Returns `count` steps for `size` nodes, separated by semicolons."""
    generator = Generator(seed, size)
    steps: list[str] = []
    while len(steps) < count:
        steps += generator.step().split("; ")
    return "; ".join(steps[:count])
