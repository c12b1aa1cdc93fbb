"""The rules of docs/changing-configuration.md and docs/reloads.md, written independently of lb's code.

1. A version is a complete tree. Every change is merged into the current version, and then put on trial.
2. There is one merge. `--force` wins its conflicts, and nothing else.
3. A push applies the difference between its checkout and the last push, plus the stores that the checkout has copied.
   Without a record, the first one needs `--force` to remove an entry or a certificate.
4. A store applies the difference between one file and the node's version, and wins its conflicts.
5. A rollback gives the earlier version plus the stores since.
6. An edit stays on its node, on top of each version. If it is in force on every node, the next change records it.
7. A command overrides one key until an edit or a version writes that key. It then ends for good, on each node that has
   the new value. Loading what the last edit has already brought writes nothing.
8. If a list on a node's disk has a command's entry too, that node loads this one entry.
"""

import contextlib
import enum
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace

from formats import CERTIFICATE
from merge import (
    ORDER, WHOLE, Files, Keys, Lines, Tree, changed_keys, copy_keys, difference, entries, is_list, merge, overlay, select,
)

# A file's name and a key.
Place = tuple[str, str]
# None stands for a deleted key.
Values = dict[Place, Lines | None]


class Outcome(enum.StrEnum):
    ACCEPTED = "accepted"
    UNCHANGED = "unchanged"
    ROLLED_BACK = "rolled back"
    REFUSED = "refused"


class Refused(Exception):
    """A change that has changed nothing. `--force` overrides the refusal if it concerns `files`."""

    def __init__(self, reason: str, files: set[str] | None = None) -> None:
        self.files = sorted(files or ())
        super().__init__(" ".join([reason, *self.files]))


@dataclass(eq=False)
class Push:
    """An accepted push from a checkout, as it was sent, but without the stores that the checkout has copied."""

    tree: Tree
    parent: "Push | None" = None

    def follows(self, other: "Push") -> bool:
        return self is other or (self.parent is not None and self.parent.follows(other))


@dataclass
class Checkout:
    files: Tree
    # The push that `.lb/` names. A fresh clone has none.
    record: Push | None = None
    # The files that it had in place of those of `record`, because it is a copy of a node's directory.
    copied: Files = field(default_factory=dict)


@dataclass
class Version:
    """An accepted version."""

    # False for a store and for a recorded edit.
    is_push: bool
    before: Tree
    tree: Tree
    last_push_before: Push
    had_push_before: bool = False


@dataclass
class Options:
    is_forced: bool = False
    # Runs while the version is on trial, and returns whether the version passes. It may edit files.
    trial: Callable[[], bool] = lambda: True
    # Whether there is a version even if nothing changes. The rules leave that choice to lb.
    needs_version: bool = False


@dataclass(frozen=True)
class Command:
    value: Lines | None
    # The values that edits have given to the key since.
    ended_by: frozenset[Lines | None] = frozenset()


@dataclass
class Overrides:
    """Rule 7. All nodes share this state, so those with the same files agree."""

    # Each key's value after its last edit.
    newest: Values
    commands: dict[Place, Command] = field(default_factory=dict)

    def copy(self) -> "Overrides":
        return Overrides(dict(self.newest), dict(self.commands))

    def applied_to(self, configured: Values) -> Values:
        """Returns the commands that change these configured values."""
        return {
            place: command.value
            for place, command in self.commands.items()
            if configured.get(place) not in (command.value, *command.ended_by)
        }

    def edit(self, place: Place, value: Lines | None) -> None:
        self.newest[place] = value
        if command := self.commands.get(place):
            self.commands[place] = Command(command.value, command.ended_by | {value})

    def load(self, before: Values, after: Values) -> None:
        for place in {*before, *after}:
            if after.get(place) not in (before.get(place), self.newest.get(place)):
                self.edit(place, after.get(place))


@dataclass(eq=False)
class Node:
    # The tree of the last version that this node has installed.
    version: Tree
    # That tree, with the edits that a reload has read, and the entries of rule 8.
    loaded: Tree
    # That tree, with all edits.
    disk: Tree
    # The names and contents of the edits that were recorded while it was down.
    missed_edits: frozenset[tuple[str, Lines]] = frozenset()
    is_up: bool = True
    # Whether it has installed a version since version 0.
    has_version: bool = False

    def configured(self) -> Values:
        return values_of(self.loaded)

    def edit(self, name: str, content: Lines) -> None:
        self.disk = overlay(self.disk, {name: content})

    def carry(self, tree: Tree, written: Keys = {}, read: Files = {}) -> tuple["Installation", set[str]]:
        """Rule 6: returns this node's files under the version `tree`, and the conflicts.

        `read` has the files that a store or push has read from this node. Their edits are a part of `tree`.
        """
        loaded, conflicts = merge(overlay(self.version, select(self.loaded, read)), self.loaded, tree, written)
        disk, disk_conflicts = merge(overlay(self.loaded, read), self.disk, loaded, written)
        return Installation(tree, loaded, disk), conflicts | disk_conflicts

    def installed(self) -> "Installation":
        return Installation(self.version, self.loaded, self.disk)

    def install(self, files: "Installation") -> None:
        self.has_version = True
        self.missed_edits = frozenset()
        self.version = files.version
        self.loaded = files.loaded
        self.disk = files.disk


@dataclass
class Installation:
    """The three trees of a `Node`."""

    version: Tree
    loaded: Tree
    disk: Tree


@dataclass
class Change:
    """A proposed version."""

    is_push: bool
    tree: Tree
    written: Keys
    conflicts: set[str] = field(default_factory=set)
    # The node from whose directory the files `read` come.
    sender: Node | None = None
    read: Files = field(default_factory=dict)
    # Whether a failed trial takes the edits in `read` off the sender's disk, so that no reload loads them.
    withdraws_edits: bool = False
    # The file that a store replaces.
    stored: str | None = None

    def writes(self, place: Place) -> bool:
        name, key = place
        return key in self.written.get(name, ())

    def read_from(self, node: Node) -> Files:
        return self.read if node is self.sender else {}


class Cluster:
    """A cluster of any size, including a single node, and the checkouts from which it receives pushes."""

    def __init__(self, tree: Tree, size: int) -> None:
        self.nodes = [Node(tree, tree, tree) for _ in range(size)]
        self.checkouts: dict[str, Checkout] = {}
        # The last push in force, which is the base of the next one.
        self.last_push = Push(tree)
        # Whether a checkout has been pushed, even without a change.
        self.has_push = False
        # The last push from a checkout without a record.
        self.unrecorded = self.last_push
        self.versions = [Version(True, tree, tree, self.last_push)]
        self.overrides = Overrides(values_of(tree))

    @property
    def tree(self) -> Tree:
        return self.versions[-1].tree

    def running(self) -> list[Node]:
        return [node for node in self.nodes if node.is_up]

    def commands_on(self, node: Node) -> Values:
        return self.overrides.applied_to(node.configured())

    def in_force(self, node: Node) -> dict[Place, Lines]:
        values = node.configured() | self.commands_on(node)
        return {place: lines for place, lines in values.items() if lines is not None}

    @contextlib.contextmanager
    def loading(self, node: Node) -> Iterator[None]:
        """Rule 7: records what the enclosed code changes in the node's configured values as edits."""
        before = node.configured()
        yield
        self.overrides.load(before, node.configured())

    def command(self, name: str, key: str, value: Lines | None) -> None:
        """Rules 7 and 8."""
        self.overrides.commands[name, key] = Command(value)
        if not is_list(name):
            return
        for node in self.running():
            on_disk = values_of(node.disk)
            commands = self.commands_on(node)
            with self.loading(node):
                for (file, entry), lines in commands.items():
                    if is_list(file) and on_disk.get((file, entry)) == lines:
                        node.loaded = overlay(node.loaded, {file: copy_keys(file, node.loaded[file], node.disk[file], {entry})})

    def reload(self, node: Node) -> None:
        with self.loading(node):
            node.loaded = node.disk

    def start(self, node: Node) -> None:
        """Only a cluster keeps its commands. A node that returns with a conflict stays outdated."""
        if len(self.nodes) == 1:
            self.overrides.commands = {}
        node.is_up = True
        self.reload(node)
        if len(self.versions) == 1:
            return
        peers = [other for other in self.running() if other.has_version and other.version == self.tree]
        if peers and not node.has_version:
            # It looks like a new node, which keeps the files that the others have loaded as edits.
            kept = {name for name in node.version if all(peer.loaded[name] == node.version[name] for peer in peers)}
            node.version = overlay(node.version, select(self.tree, kept))
        recorded = {name: content for name, content in node.missed_edits if node.loaded.get(name) == content}
        files, conflicts = replace(node, version=overlay(node.version, recorded)).carry(self.tree)
        if not conflicts:
            with self.loading(node):
                node.install(files)

    def push(self, checkout: Checkout, options: Options) -> Outcome:
        """Rule 3."""
        with self.recording_edits():
            last = self.last_push.tree
            seen = checkout.record or self.unrecorded
            origin, _ = merge(seen.tree, overlay(seen.tree, checkout.copied), last)
            sent = overlay(origin, checkout.files)
            if not options.is_forced and not seen.follows(self.last_push):
                _, stale = merge(seen.tree, last, sent, difference(seen.tree, last))
                if stale:
                    raise Refused("the checkout lacks another push of", stale)
            change = self.merge_push(origin, sent)
            if not self.has_push and checkout.record is None and not change.conflicts:
                change.conflicts = {name for name in sent if loses_content(name, self.tree[name], change.tree[name])}
            outcome = self.deploy(change, options)

        if outcome is not Outcome.ROLLED_BACK:
            pushed, _ = merge(origin, last, sent, change.written)
            if pushed != last:
                self.last_push = Push(pushed, self.last_push)
            if checkout.record is None:
                self.unrecorded = self.last_push
            self.has_push = True
            checkout.record = self.last_push
            checkout.copied = select(sent, checkout.copied)
        return outcome

    def push_in_place(self, node: Node, options: Options) -> Outcome:
        """Pushes the node's own directory. The base is the node's version, and the last push does not move."""
        with self.recording_edits():
            change = self.merge_push(node.version, node.disk)
            return self.deploy(replace(change, sender=node, read=node.disk, withdraws_edits=True), options)

    def merge_push(self, base: Tree, mine: Tree) -> Change:
        """A push writes the whole configuration, so that every node runs it byte for byte."""
        written = difference(base, mine) | {name: {WHOLE} for name in mine if name.endswith(".cfg")}
        tree, conflicts = merge(base, self.tree, mine, written)
        return Change(True, tree, written, conflicts)

    def store(self, node: Node, name: str, content: Lines | None, options: Options) -> Outcome:
        """Rule 4. Without `content`, stores the node's own file."""
        with self.recording_edits():
            read = select(node.disk, {name})
            mine = overlay(node.version, read if content is None else {name: content})
            keys = changed_keys(name, node.version.get(name), mine.get(name))
            if not is_list(name):
                keys = {WHOLE}
            elif options.is_forced:
                for tree in [self.tree, *self.loaded_and_disks()]:
                    keys |= changed_keys(name, tree.get(name), mine.get(name))

            tree, _ = merge(node.version, self.tree, mine, {name: keys})
            change = Change(False, tree, {name: keys}, sender=node, read=read, withdraws_edits=content is None, stored=name)
            return self.deploy(change, options)

    def rollback(self, index: int | None, options: Options) -> Outcome:
        """Rule 5: returns to `versions[index]`, or to the version before the last."""
        with self.recording_edits():
            later = self.versions[len(self.versions) - 1 if index is None else index + 1:]
            pushes = [version for version in later if version.is_push and version is not self.versions[0]]
            if not pushes:
                raise Refused("no push has followed that version")

            # The stores between two pushes are replayed as one.
            tree = pushes[0].before
            conflicts: set[str] = set()
            for push, after_stores in zip(pushes, [*(push.before for push in pushes[1:]), self.tree]):
                tree, more_conflicts = merge(push.tree, after_stores, tree)
                conflicts |= more_conflicts
            outcome = self.deploy(Change(True, tree, difference(self.tree, tree), conflicts), options)

        if outcome is not Outcome.ROLLED_BACK:
            # The same checkout can then push its change again.
            self.last_push = pushes[0].last_push_before
            self.has_push = pushes[0].had_push_before
        return outcome

    def undo_store(self, index: int, options: Options) -> Outcome:
        """`rollback --only`: undoes `versions[index]` alone."""
        with self.recording_edits():
            store = self.versions[index]
            if store.is_push:
                raise Refused("that version is not a store")
            tree, conflicts = merge(store.tree, self.tree, store.before)
            return self.deploy(Change(False, tree, difference(self.tree, tree), conflicts), options)

    def loaded_and_disks(self) -> list[Tree]:
        return [tree for node in self.running() for tree in (node.loaded, node.disk)]

    def tree_with_edits(self) -> Tree:
        """Rule 6: returns the current version with the edits that are in force on every running node."""
        nodes = self.running()
        if any(node.version != self.tree for node in nodes):
            return self.tree

        in_force = [self.in_force(node) for node in nodes]
        tree = dict(self.tree)
        for name in tree:
            if all(node.loaded[name] == nodes[0].loaded[name] for node in nodes):
                tree[name] = nodes[0].loaded[name]
            common = tree[name]
            for files in self.loaded_and_disks():
                edited = entries(name, files[name])
                keys = changed_keys(name, common, files[name]) - {ORDER}
                keys = {key for key in keys if all(values.get((name, key)) == edited.get(key) for values in in_force)}
                tree[name] = copy_keys(name, tree[name], files[name], keys)
        return tree

    @contextlib.contextmanager
    def recording_edits(self) -> Iterator[None]:
        """Rule 6: makes the common edits a version, which needs no trial, unless the enclosed change is refused."""
        tree = self.tree_with_edits()
        if tree == self.tree:
            yield
            return

        backups = {node: replace(node) for node in self.running()}
        overrides = self.overrides.copy()
        for node in backups:
            loaded, _ = merge(node.version, node.loaded, tree)
            disk, _ = merge(node.loaded, loaded, node.disk)
            with self.loading(node):
                node.install(Installation(tree, loaded, disk))
        edits = {(name, content) for name, content in tree.items() if content != self.tree.get(name)}
        self.versions.append(Version(False, self.tree, tree, self.last_push))
        try:
            yield
        except Refused:
            self.versions.pop()
            self.overrides = overrides
            for node, backup in backups.items():
                node.install(backup.installed())
                node.has_version = backup.has_version
            raise
        for node in self.nodes:
            if not node.is_up:
                node.missed_edits |= edits

    def deploy(self, change: Change, options: Options) -> Outcome:
        """Rule 1: installs a version on the running nodes, and keeps it if its trial passes."""
        plans = self.plan(change, options.is_forced)
        has_effect = change.tree != self.tree or any(
            node.installed() != files or any(map(change.writes, self.commands_on(node))) for node, files in plans.items()
        )
        if not has_effect and not options.needs_version:
            return Outcome.UNCHANGED

        backups = {node: replace(node) for node in plans}
        overrides = self.overrides.copy()
        for node, files in plans.items():
            with self.loading(node):
                node.install(files)
            configured = node.configured()
            for place in filter(change.writes, overrides.commands):
                self.overrides.edit(place, configured.get(place))

        if not options.trial():
            self.overrides = overrides
            for node, files in plans.items():
                revert(node, backups[node], files, change)
            return Outcome.ROLLED_BACK

        if change.tree != self.tree or options.needs_version:
            self.versions.append(Version(change.is_push, self.tree, change.tree, self.last_push, self.has_push))
        return Outcome.ACCEPTED

    def plan(self, change: Change, is_forced: bool) -> dict[Node, Installation]:
        """Returns the files of each node that takes part in the trial, or refuses the change."""
        plans = {}
        conflicts = set(change.conflicts)
        for node in self.running():
            files, own_conflicts = node.carry(change.tree, change.written, change.read_from(node))
            if change.stored is None:
                conflicts |= own_conflicts
            elif own_conflicts - {change.stored}:
                # An outdated node does not hold up a store.
                continue
            plans[node] = files

        if not is_forced:
            if conflicts:
                raise Refused("a conflict in", conflicts)
            self.check_crls(change)
        return plans

    def check_crls(self, change: Change) -> None:
        """A date can refuse a change, but never selects a file."""
        for name in change.written:
            if name.endswith(".crl"):
                newest = max(int(self.in_force(node)[name, WHOLE][0]) for node in self.running())
                if int(change.tree[name][0]) < newest:
                    raise Refused("an older CRL in", {name})


def loses_content(name: str, old: Lines, new: Lines) -> bool:
    """Returns whether `new` lacks a list entry or a certificate of `old`."""
    if is_list(name):
        return bool(entries(name, old).keys() - entries(name, new).keys())
    return name == CERTIFICATE and old != new


def values_of(tree: Tree) -> Values:
    return {(name, key): lines for name, content in tree.items() for key, lines in entries(name, content).items()}


def revert(node: Node, backup: Node, tried: Installation, change: Change) -> None:
    """Undoes a failed trial on one node. The edits that were made during the trial stay."""
    old_disk = backup.disk
    if change.withdraws_edits:
        old_disk = overlay(old_disk, select(backup.loaded, change.read_from(node)))
    loaded, _ = merge(tried.loaded, node.loaded, backup.loaded)
    disk, _ = merge(tried.disk, old_disk, node.disk)
    node.install(Installation(backup.version, loaded, disk))
    node.has_version = backup.has_version
