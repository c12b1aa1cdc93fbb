"""Which value is in force on each node, when commands, timers and rules override the files. Independent of lb's code.

1. The newest write wins. A command, a command with `--for` and a rule each write one key, on all nodes.
2. An edit is a write too, dated when the first node loads it. It ends the earlier overrides of what it changes, for good,
   on each node that has the edit. Loading what the last edit has already brought writes nothing.
3. An edit writes only the settings and list entries that it changes. If a list's file on disk has a command's entry
   too, that node loads this one entry.
4. An accepted push or rollback writes the keys that it changes. An edited entry that is already in force on all nodes is
   stored before the push, so a rollback keeps it.
5. What rules have written is lost when all nodes stop. A cluster stores the rest.
6. Only differences are stored. An override is forgotten once it has ended on all members, or only repeats their files.
"""

import enum
from dataclasses import dataclass, field

# ("a", "weight"), ("a", "line") for a server's existence, or ("banned.lst", "1").
Key = tuple[str, str]
# None stands for an absent key.
Value = int | str | None
Values = dict[Key, Value]


class Writer(enum.StrEnum):
    COMMAND = "command"
    TIMED = "timed"
    RULE = "rule"


# The earlier overrides of its key that a write replaces. The others return when the write expires or is lost.
REPLACED = {Writer.COMMAND: set(Writer), Writer.TIMED: {Writer.TIMED}, Writer.RULE: {Writer.RULE}}


def is_list(name: str) -> bool:
    return name.endswith((".lst", ".map"))


def file_of(key: Key) -> str:
    return key[0] if is_list(key[0]) else "haproxy.cfg"


def overlay(files: Values, changes: Values) -> Values:
    return {key: value for key, value in (files | changes).items() if value is not None}


def visible(values: Values) -> Values:
    """Drops the settings of servers that do not exist."""
    return {key: value for key, value in values.items() if is_list(key[0]) or (key[0], "line") in values}


@dataclass(eq=False)
class Override:
    key: Key
    value: Value
    writer: Writer
    # The values that edits have given the key since.
    ended_by: set[Value] = field(default_factory=set)


class Model:
    """The replicated state. A node remembers nothing itself, so nodes with the same files cannot disagree."""

    def __init__(self, files: Values, size: int) -> None:
        # What each member has last loaded.
        self.files = [files] * size
        # Each key's value after its last edit.
        self.newest = dict(files)
        # The files of the last accepted push or rollback.
        self.version: Values | None = None
        # Oldest first.
        self.overrides: list[Override] = []

    def applies(self, override: Override, node: int) -> bool:
        return self.files[node].get(override.key) not in override.ended_by

    def in_force(self, node: int) -> Values:
        """Rule 1."""
        return visible(overlay(self.files[node], {it.key: it.value for it in self.overrides if self.applies(it, node)}))

    def write(self, key: Key, value: Value, writer: Writer = Writer.COMMAND) -> None:
        if key[1] == "line" and value is None:
            self.overrides = [it for it in self.overrides if it.key[0] != key[0]]
        self.overrides = [it for it in self.overrides if it.key != key or it.writer not in REPLACED[writer]]
        self.overrides.append(Override(key, value, writer))
        self.prune()

    def add_server(self, settings: Values) -> None:
        """The settings count as configured, so a file that later adopts them ends no command."""
        for key, value in settings.items():
            self.write(key, value)
            if key[1] != "line":
                self.newest[key] = value

    def load(self, node: int, files: Values) -> None:
        """Rules 2 and 3, for a reload or a start."""
        before = self.files[node]
        self.files[node] = files
        for key in {*before, *files}:
            value = files.get(key)
            if value not in (before.get(key), self.newest.get(key)):
                self.newest[key] = value
                for override in self.overrides:
                    if override.key == key:
                        override.ended_by.add(value)
        self.prune()

    def mirror(self, node: int, key: Key, value: Value) -> None:
        """Rule 3, for a command whose entry the node's file on disk has too."""
        self.write(key, value)
        self.load(node, overlay(self.files[node], {key: value}))

    def stored(self, edits: Values, running: list[int]) -> set[Key]:
        """Returns the entries among the `edits` on a node's disk that become a store before its push."""
        in_force = [self.in_force(node) for node in running]
        return {key for key, value in edits.items() if is_list(key[0]) and all(it.get(key) == value for it in in_force)}

    def install(self, changes: Values) -> None:
        """Rule 4."""
        edited = {key for key, value in changes.items() if value != self.newest.get(key)}
        self.overrides = [it for it in self.overrides if it.key not in edited]
        self.files = [overlay(files, changes) for files in self.files]
        self.version = self.files[0]
        self.newest |= changes
        self.prune()

    def replace(self, node: int, files: Values) -> None:
        """A new member's first load is no edit. It installs the version over each file that not all others have loaded."""
        others = self.files[:node] + self.files[node + 1:]
        if self.version is not None:
            differing = {file_of(key) for other in others for key in {*files, *other} if files.get(key) != other.get(key)}
            files = overlay(files, {key: self.version.get(key) for key in {*files, *self.version} if file_of(key) in differing})
        self.files[node] = files
        self.prune()

    def lose(self, writer: Writer) -> None:
        """Rule 5 for rules, and the end of all timers for timed commands."""
        self.overrides = [it for it in self.overrides if it.writer is not writer]
        self.prune()

    def prune(self) -> None:
        """Rule 6."""
        kept: list[Override] = []
        for it in self.overrides:
            is_needed = any(other.key == it.key for other in kept) or any(files.get(it.key) != it.value for files in self.files)
            if is_needed and any(self.applies(it, node) for node in range(len(self.files))):
                kept.append(it)
        self.overrides = kept
