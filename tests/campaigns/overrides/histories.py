"""Draws a history, with what the model puts in force after each step. It depends only on the seed, and not on a clock."""

import enum
import random
from collections.abc import Callable
from dataclasses import dataclass, field

from model import Model, Values, Writer, is_list, overlay
from reference import Reference

BANS = "banned.lst"
ROUTES = "routes.map"
SERVERS = ("a", "b", "x")
USERS = ("1", "2", "3")
PATHS = ("/p", "/q")
BACKENDS = ("blue", "green", "red")


def server(name: str) -> Values:
    return {(name, "line"): True, (name, "weight"): 10, (name, "state"): "ready"}


START: Values = {**server("a"), **server("b"), (BANS, "1"): True, (ROUTES, "/p"): "blue"}


class Kind(enum.StrEnum):
    COMMAND = "command"
    TIMED = "timed"
    RULE = "rule"
    MIRROR = "mirror"
    EDIT = "edit"
    CATCH_UP = "catch up"
    PUSH = "push"
    ROLLBACK = "rollback"
    STOP = "stop"
    START = "start"
    REPLACE = "replace"
    STOP_ALL = "stop all"
    WAIT = "wait"


@dataclass
class Step:
    kind: Kind
    nodes: list[int] = field(default_factory=list)
    # What the step writes, or changes in the files of its first node.
    changes: Values = field(default_factory=dict)
    # The files of each node after the step.
    files: list[Values] = field(default_factory=list)
    # What is in force on each running node after the step.
    in_force: dict[int, Values] = field(default_factory=dict)
    # The nodes that lack the newest files after the step.
    outdated: list[int] = field(default_factory=list)
    # The newest files after the step.
    newest: Values = field(default_factory=dict)

    def __str__(self) -> str:
        changes = [f"{name}:{key}={value}" for (name, key), value in sorted(self.changes.items())]
        return " ".join([self.kind, *(f"n{node + 1}" for node in self.nodes), *changes])


class History:
    """Each method that returns a step has applied it to the model. It returns None if the step is impossible now."""

    def __init__(self, seed: int, size: int) -> None:
        self.random = random.Random(seed)
        self.size = size
        self.model = Model(START, size)
        self.reference = Reference(START)
        # The newest files, and those before the last change.
        self.files = START
        self.previous = START
        # The changes that a rollback would make, or None if the last change is no version.
        self.undo: Values | None = None
        self.down: set[int] = set()
        # Few objects make the writers collide.
        self.focus = self.random.choice([["a"], ["x"], [BANS], [ROUTES], [*SERVERS, BANS, ROUTES]])
        self.steps: list[Step] = []

    def draw(self, length: int) -> list[Step]:
        """Returns `length` steps, and then those that start all nodes, give them the newest files and end all timers."""
        weights: dict[Callable[[int], Step | None], float] = {
            self.write: 6, self.edit: 4, self.catch_up: 3, self.roll_out: 3, self.push: 2, self.rollback: 2, self.mirror: 1.5,
            self.stop: 1, self.start: 2, self.replace: 0.3, self.stop_all: 0.5, self.wait: 1,
        }
        while len(self.steps) < length:
            node = self.random.choice(self.running())
            self.take(self.random.choices(list(weights), list(weights.values()))[0], node)

        while self.down:
            self.take(self.start)
        self.take(self.roll_out)
        # Even a timer that the model has cancelled must be seen to do nothing.
        if [step.kind for step in self.steps if step.kind in (Kind.TIMED, Kind.WAIT)][-1:] == [Kind.TIMED]:
            self.take(self.expire)
        return self.steps

    def take(self, action: Callable[[int], Step | None], node: int = 0) -> None:
        files_before = list(self.model.files)
        if not (step := action(node)):
            return
        step.files = list(self.model.files)
        step.newest = self.files
        step.in_force = {node: self.model.in_force(node) for node in self.running()}
        step.outdated = [node for node in self.running() if step.files[node] != self.files]
        if step.nodes and not step.changes:
            old = files_before[step.nodes[0]]
            new = step.files[step.nodes[0]]
            step.changes = {key: new.get(key) for key in {*old, *new} if old.get(key) != new.get(key)}
        self.steps.append(step)

        for node, values in step.in_force.items():
            assert node in step.outdated or values == self.reference.in_force(), f"the model differs from one machine: {step}"

    def running(self) -> list[int]:
        return [node for node in range(self.size) if node not in self.down]

    def change(self, values: Values) -> Values:
        """Returns a change to one server or entry that `values` permit."""
        pick = self.random.choice
        name = pick(self.focus)
        if name == BANS:
            key = BANS, pick(USERS)
            return {key: None if key in values else True}
        if name == ROUTES:
            key = ROUTES, pick(PATHS)
            return {key: pick([value for value in (*BACKENDS, None) if value != values.get(key)])}
        if (name, "line") not in values:
            return server(name)
        weight: Values = {(name, "weight"): pick([weight for weight in (0, 10, 20) if weight != values[name, "weight"]])}
        state: Values = {(name, "state"): "ready" if values[name, "state"] == "maint" else "maint"}
        removal: Values = dict.fromkeys(server(name))
        return pick([weight, state, weight, state, removal])

    def set_files(self, files: Values, undo: Values | None = None) -> None:
        self.previous = self.files
        self.files = files
        self.undo = undo
        self.reference.load(files)

    def write(self, node: int) -> Step | None:
        values = self.model.in_force(node)
        if {key for key in values if key[1] == "line"} != {key for key in self.reference.in_force() if key[1] == "line"}:
            return None
        changes = self.change(values)
        writer = self.random.choice([Writer.COMMAND, Writer.COMMAND, Writer.TIMED, Writer.RULE])
        key, value = next(iter(changes.items()))
        if key[1] == "line" or (writer is Writer.RULE and not is_list(key[0])) or (writer is Writer.TIMED and value is None):
            writer = Writer.COMMAND

        if key[1] == "line" and value:
            # The model leaves out `add server` for a deleted line of a file.
            if any(key in files for files in self.model.files):
                return None
            self.model.add_server(changes)
            self.reference.add_server(changes)
        else:
            self.model.write(key, value, writer)
            self.reference.write(key, value, writer is Writer.TIMED)
        return Step(Kind(writer), [node], changes)

    def edit(self, node: int) -> Step | None:
        """A new edit, or the revert of the last one, reaches its first node."""
        files = self.previous if self.random.random() < 0.4 else overlay(self.files, self.change(self.files))
        if self.model.files[node] != self.files or files == self.files:
            return None
        self.set_files(files)
        self.model.load(node, files)
        return Step(Kind.EDIT, [node])

    def catch_up(self, *nodes: int) -> Step | None:
        outdated = [node for node in nodes if self.model.files[node] != self.files]
        for node in outdated:
            self.model.load(node, self.files)
        return Step(Kind.CATCH_UP, outdated) if outdated else None

    def roll_out(self, _: int) -> Step | None:
        return self.catch_up(*self.running())

    def mirror(self, node: int) -> Step | None:
        """A script changes a list's entry in the file and by a command, and does not reload."""
        key, value = next(iter(self.change(self.files).items()))
        if not is_list(key[0]) or self.model.files[node] != self.files or self.model.in_force(node).get(key) == value:
            return None
        self.model.mirror(node, key, value)
        self.reference.write(key, value)
        self.set_files(overlay(self.files, {key: value}))
        return Step(Kind.MIRROR, [node], {key: value})

    def push(self, node: int, undo: Values | None = None) -> Step | None:
        """The model has no merge, so all nodes must have the same files."""
        if any(files != self.files for files in self.model.files):
            return None
        changes = self.change(self.files) if undo is None else undo
        stored = self.model.stored(changes, self.running()) if undo is None else set()
        self.set_files(overlay(self.files, changes), {key: self.files.get(key) for key in changes.keys() - stored})
        self.model.install(changes)
        return Step(Kind.PUSH if undo is None else Kind.ROLLBACK, [node])

    def rollback(self, node: int) -> Step | None:
        return None if self.undo is None else self.push(node, self.undo)

    def stop(self, node: int) -> Step | None:
        if 2 * (len(self.down) + 1) >= self.size:
            return None
        self.down.add(node)
        return Step(Kind.STOP, [node])

    def start(self, _: int) -> Step | None:
        """The node's files may have been updated while it was down."""
        if not self.down:
            return None
        node = self.down.pop()
        self.model.load(node, self.random.choice([self.files, self.model.files[node]]))
        return Step(Kind.START, [node])

    def replace(self, node: int) -> Step | None:
        if self.size == 1 or self.down:
            return None
        # Installing the version must neither remove the last copy of an edit, nor bring back the line of an added server.
        version = self.model.version
        is_last_copy = all(files != self.files for other, files in enumerate(self.model.files) if other != node)
        if version is not None and (is_last_copy or version.keys() & self.reference.added.keys()):
            return None
        self.model.replace(node, self.files)
        return Step(Kind.REPLACE, [node])

    def stop_all(self, _: int) -> Step | None:
        if self.size == 1 or self.down:
            return None
        lost = {it.key for it in self.model.overrides if it.writer is Writer.RULE}
        self.model.lose(Writer.RULE)
        # The reference cannot stop, so it adopts the model's result.
        self.reference.reset(lost)
        for it in self.model.overrides:
            if it.key in lost and self.model.applies(it, self.model.files.index(self.files)):
                self.reference.write(it.key, it.value, it.writer is Writer.TIMED)
        return Step(Kind.STOP_ALL)

    def wait(self, node: int) -> Step | None:
        return self.expire(node) if self.reference.timers else None

    def expire(self, _: int) -> Step:
        """All timers run out."""
        self.model.lose(Writer.TIMED)
        self.reference.expire()
        return Step(Kind.WAIT)
