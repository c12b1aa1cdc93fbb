"""Draws the steps of a history, each after the previous one has been played.

Even seeds have only unattended writers: a pipeline that clones afresh, fail2ban, certbot and a CRL hook. Odd seeds add
people with checkouts, edits, commands, rollbacks and `--force`.
"""

import itertools
import random
from collections import defaultdict
from collections.abc import Callable, Iterator

from formats import BANS, CERTIFICATE, CONFIG, CRL, PAGE, ROLES, SETTINGS, STAFF
from merge import Tree, entries, is_list
from model import Outcome
from steps import IN_PLACE, Player

Steps = Iterator[str]

# Few keys make the writers collide.
SHARED_KEYS = [f"g{number}" for number in range(5)]
# The latest moment of a crash after the start of a change, in seconds. It is a little after a trial's end.
MAX_CRASH_DELAY = 1.6


class Writers:
    def __init__(self, seed: int, player: Player, crash_share: float) -> None:
        self.random = random.Random(seed)
        self.is_attended = seed % 2 == 1
        self.player = player
        self.crash_share = crash_share
        self.numbers = [str(number) for number in range(1, len(player.machines) + 1)]
        # Each file counts its own contents, so that all histories use the same few certificates.
        self.serials: dict[str, Iterator[int]] = defaultdict(lambda: itertools.count(1))
        # The files whose tool does not use `lb cluster store`.
        self.classic_files = {name for name in (BANS, CERTIFICATE, CRL) if self.chance(0.3)}

    def history(self, length: int) -> Steps:
        weights: dict[Callable[[], Steps], int] = {self.pipeline: 3, self.ban: 2, self.unban: 1, self.renew: 1, self.outage: 1}
        if self.is_attended:
            weights |= {self.person: 3, self.rollback: 2, self.edit: 2}
            weights |= dict.fromkeys([self.sync, self.reload, self.command, self.copy, self.in_place, self.store, self.undo], 1)
        for writer in self.random.choices(list(weights), list(weights.values()), k=length):
            yield from writer()

    def chance(self, share: float) -> bool:
        return self.random.random() < share

    def serial(self, name: str) -> int:
        return next(self.serials[name])

    def running(self) -> list[str]:
        return [number for number in self.numbers if self.player.node(number).is_up]

    def current(self) -> list[str]:
        return [number for number in self.running() if self.player.node(number).version == self.player.model.tree]

    def node(self) -> str:
        return self.random.choice(self.current() or self.running())

    def mutation(self, tree: Tree, name: str = "") -> str:
        """Returns a file's name and a change of that file."""
        tls_files = [CERTIFICATE, CRL] if self.is_attended and self.chance(0.2) else []
        name = name or self.random.choice([CONFIG, CONFIG, BANS, STAFF, ROLES, PAGE, *tls_files])
        if name == CONFIG:
            value = 0 if self.chance(1 / 3) else self.serial(name)
            return f"{name} s{self.random.randrange(SETTINGS)}={value}"
        if not is_list(name):
            return f"{name} {self.serial(name)}"

        keys = list(entries(name, tree[name]))
        if name == ROLES and self.chance(0.15):
            self.random.shuffle(keys)
            return f"{name} order={','.join(keys)}"
        key = self.random.choice(SHARED_KEYS)
        if key in keys and (name != ROLES or self.chance(0.5)):
            return f"{name} -{key}"
        return f"{name} {self.addition(name, key)}@{self.random.randint(0, len(keys))}"

    def addition(self, name: str, key: str) -> str:
        return f"+{key}={self.serial(name)}" if name == ROLES else f"+{key}"

    def commit(self, checkout: str, name: str = "") -> str:
        return f"commit {checkout} {self.mutation(self.player.checkout(checkout).files, name)}"

    # The ways to play a change.

    def crash(self, step: str) -> Steps:
        """Sometimes kills a node during the step."""
        if self.chance(self.crash_share) and self.running() == self.numbers:
            yield f"{step} --crash={self.random.choice(self.numbers)}:{self.random.uniform(0, MAX_CRASH_DELAY):.2f}"

    def hook(self, step: str) -> Steps:
        """A hook repeats a store that a crash has interrupted."""
        yield from self.crash(step)
        yield step

    def attempt(self, step: str, may_force: bool = True) -> Steps:
        """Plays a change whose trial may fail, and during which fail2ban may append a line. May force it if refused."""
        yield from self.crash(step)
        options = " --fail" if self.chance(0.15) else ""
        banning_node = self.random.choice(self.running())
        key = f"f{self.serial(BANS)}"
        if self.chance(0.3):
            options += f" --ban={banning_node}:{key}"

        yield step + options
        if self.player.outcome is Outcome.REFUSED and self.player.refused_files and may_force and self.chance(0.5):
            yield f"{step}{options} --force"
        if step.startswith("push") and self.player.outcome in (Outcome.ACCEPTED, Outcome.UNCHANGED):
            yield step
        if key in self.player.node(banning_node).disk[BANS]:
            yield f"store {banning_node} {BANS}"

    # The unattended writers.

    def pipeline(self) -> Steps:
        yield self.commit("git")
        yield "clone pipeline git"
        yield from self.attempt(f"push {self.node()} pipeline")

    def ban(self) -> Steps:
        """Several nodes append a line, before any of them stores it."""
        if BANS in self.classic_files:
            yield from self.classic_tool(BANS, f"+f{self.serial(BANS)}")
            return
        numbers = [self.node() for _ in range(self.random.randint(1, 2))]
        for number in numbers:
            yield f"edit {number} {BANS} +f{self.serial(BANS)}"
        for number in numbers:
            yield from self.hook(f"store {number} {BANS}")

    def unban(self) -> Steps:
        number = self.node()
        banned = [key for key in self.player.node(number).disk[BANS] if key not in SHARED_KEYS]
        if not banned:
            return
        if BANS in self.classic_files:
            yield from self.classic_tool(BANS, f"-{banned[0]}")
        else:
            yield f"edit {number} {BANS} -{banned[0]}"
            yield from self.hook(f"store {number} {BANS}")

    def renew(self) -> Steps:
        name = self.random.choice([CERTIFICATE, CRL])
        if name in self.classic_files:
            yield from self.classic_tool(name, str(self.serial(name)))
        else:
            yield from self.hook(f"store {self.node()} {name} {self.serial(name)}")

    def classic_tool(self, name: str, change: str) -> Steps:
        """Writes the file on every node, and then reloads or sends a command."""
        if self.current() != self.numbers:
            return
        for number in self.numbers:
            yield f"edit {number} {name} {change}"
        if self.chance(0.5):
            yield f"command {name} {change}"
        else:
            for number in self.numbers:
                yield f"reload {number}"

    def outage(self) -> Steps:
        """A cluster continues without the node until the next outage."""
        stopped = [number for number in self.numbers if number not in self.running()]
        if stopped:
            yield f"start {stopped[0]}"
            return
        yield f"crash {self.node()}"
        if not self.running():
            yield "start 1"

    # The people.

    def person(self) -> Steps:
        name = self.random.choice(["ann", "bob"])
        if self.chance(0.6):
            yield f"pull {name} git"
        yield self.commit(name)
        yield from self.attempt(f"push {self.node()} {name}")
        if self.chance(0.7):
            yield f"pull git {name}"

    def copy(self) -> Steps:
        """Someone copies the installed directory, with its bans and renewals, and pushes changes from there.

        In between, a hook reverses what it had stored before the copy, which the pushes must not repeat.
        """
        number = self.node()
        if number not in self.current():
            return
        key = self.random.choice(SHARED_KEYS)
        yield from self.toggle_ban(number, key)
        yield f"copy backup {number}"
        for _ in range(self.random.randint(1, 2)):
            yield from self.toggle_ban(number, key)
            yield self.commit("backup", self.random.choice([CONFIG, BANS, ""]))
            yield from self.attempt(f"push {self.node()} backup")

    def toggle_ban(self, number: str, key: str) -> Steps:
        sign = "-" if key in self.player.node(number).disk[BANS] else "+"
        yield f"edit {number} {BANS} {sign}{key}"
        yield from self.hook(f"store {number} {BANS}")

    def sync(self) -> Steps:
        yield f"sync git {self.node()}"

    def edit(self) -> Steps:
        """Someone edits a file on one node, and may copy it to the others and reload."""
        first = self.random.choice(self.numbers)
        name, change = self.mutation(self.player.node(first).disk).split()
        yield f"edit {first} {name} {change}"
        edited = [first]
        if name != BANS and self.chance(0.3):
            yield f"distribute {first} {name}"
            edited = self.numbers
        if self.chance(0.5):
            for number in edited:
                yield f"reload {number}"

    def reload(self) -> Steps:
        yield f"reload {self.node()}"

    def command(self) -> Steps:
        name = self.random.choice([STAFF, ROLES])
        key = self.random.choice(SHARED_KEYS)
        change = f"-{key}" if self.chance(0.5) else self.addition(name, key)
        yield f"command {name} {change}"

    def in_place(self) -> Steps:
        number = self.node()
        yield f"edit {number} {self.mutation(self.player.node(number).disk)}"
        yield from self.attempt(f"push {number} {IN_PLACE}")

    def store(self) -> Steps:
        number = self.node()
        name = self.random.choice([STAFF, ROLES, CERTIFICATE])
        yield f"edit {number} {self.mutation(self.player.node(number).disk, name)}"
        yield from self.attempt(f"store {number} {name}", may_force=False)

    def rollback(self) -> Steps:
        age = "" if self.chance(0.5) else f" {self.random.randrange(min(6, len(self.player.model.versions)))}"
        yield from self.attempt(f"rollback {self.node()}{age}")

    def undo(self) -> Steps:
        ages = [age for age, version in enumerate(reversed(self.player.model.versions[-5:])) if not version.is_push]
        if ages:
            yield from self.attempt(f"undo {self.node()} {self.random.choice(ages)}")
