"""The rules of docs/changing-configuration.md, written from the manual and not from lb's code.

1. A file is the last push, plus what was stored or loaded on top of it.
2. Runtime commands lie on top of files.
3. A rollback undoes what its push put into force.
4. Whatever is discarded is named, and a copy is kept.

A content is a dictionary from keys to values. A line of an ACL list has an empty value. tls_model.py has the
rules for certificates, CA files and CRL files.
"""

from dataclasses import dataclass, field

Content = dict[str, str]


def differences(one, other):
    """Returns the keys that have different values, or are in only one content."""
    return {key for key in one.keys() | other.keys() if one.get(key) != other.get(key)}


def take(content, source, keys):
    """Returns `content` with these keys as they are in `source`."""
    kept = {key: value for key, value in content.items() if key not in keys}
    return kept | {key: value for key, value in source.items() if key in keys}


@dataclass
class Change:
    """What a push has done to one content. `in_force` is `before` with the commands that the push ended."""

    before: dict
    after: dict
    in_force: dict
    # The commands that a rollback has put back. A deletion has the value None.
    reinstated: dict = field(default_factory=dict)


def undo(changes, content, skipped):
    """Rule 3: returns `content` without these changes, and the same with the commands that they had ended."""
    in_force = content
    changed_later = set()
    for change in reversed(changes):
        touched = differences(change.before, change.after) | differences(change.before, change.in_force)
        if not touched:
            continue
        changed_later |= differences(change.after, content)
        keys = touched - changed_later - skipped
        content = take(content, change.before, keys)
        in_force = take(in_force, change.in_force, keys)
    return content, in_force


@dataclass
class Loss:
    """Rule 4: an overwritten content, with the keys that a saved copy must have."""

    content: Content
    keys: set[str]
    is_command: bool


@dataclass
class Push:
    """What a push or a rollback has done to one file."""

    previous_push: dict
    shared: Change
    nodes: list[Change]


class Copy:
    """A file on one node. Its commands are the keys in which `in_force` differs from `loaded`."""

    def __init__(self, content):
        self.disk = content
        self.loaded = content
        self.in_force = content
        self.is_rewritten = False
        # For reloads in a cluster, since the commands last ended:
        self.has_received_commands = False
        self.is_cleared = False
        self.discarded: list[Loss] = []

    def commands(self):
        return differences(self.loaded, self.in_force)

    def kept_commands(self, content: Content) -> set[str]:
        """Rule 2: returns the commands that a push or `store` of `content` keeps."""
        return self.commands() - differences(self.loaded, content)

    def edit(self, content):
        self.disk = content
        self.is_rewritten = True

    def load(self, kept_commands):
        self.loaded = self.disk
        self.in_force = take(self.disk, self.in_force, kept_commands)
        self.is_rewritten = False

    def deploy(self, content: Content, ends_commands: bool) -> Change:
        """Writes and loads the file."""
        ended = self.commands() - self.kept_commands(content) if ends_commands else set()
        self.discard(self.in_force, ended & differences(self.in_force, content), is_command=True)

        # An edit in place that a command has applied was in force before.
        before = take(self.loaded, self.disk, self.commands() - differences(self.disk, self.in_force))
        change = Change(before, content, take(before, self.in_force, ended))
        self.disk = content
        self.load(self.commands() - ended)
        return change

    def discard(self, content: Content, keys: set[str], is_command: bool = False) -> None:
        if keys:
            self.discarded.append(Loss(content, keys, is_command))

    def forget_restored(self):
        discarded = self.discarded
        self.discarded = []
        for loss in discarded:
            keys = loss.keys & differences(loss.content, self.disk) & differences(loss.content, self.in_force)
            self.discard(loss.content, keys, loss.is_command)


class File:
    """A list or map on all nodes."""

    copy_type = Copy

    def __init__(self, content, size):
        self.last_push = content
        # The last push, plus what was stored on top of it.
        self.shared = content
        self.copies = [self.copy_type(content) for _ in range(size)]
        self.pushes = []
        # The copy whose node has received the last command for each key.
        self.receivers = {}

    def command(self, index, key, content):
        """Gives `key` the value that it has in `content`."""
        self.receivers[key] = self.copies[index]
        self.copies[index].has_received_commands = True
        for copy in self.copies:
            copy.in_force = take(copy.in_force, content, {key})

    def clear(self):
        for copy in self.copies:
            copy.in_force = {}
            copy.is_cleared = True

    def reload(self, index):
        """Rule 2: rewriting a file and reloading ends its commands. docs/cluster/shared-state.md has a cluster's part."""
        own = self.copies[index]
        if not own.is_rewritten:
            return
        if len(self.copies) == 1 or own.is_cleared or not own.has_received_commands:
            own.load(kept_commands=set())
            own.has_received_commands = False
            own.is_cleared = False
            return

        contradicted = {key for key in differences(own.in_force, own.disk) if self.receivers.get(key) is own}
        is_local = own.disk != own.loaded and all(receiver is own for receiver in self.receivers.values())
        own.load(own.commands() - contradicted)
        if not is_local:
            for key in contradicted:
                self.command(index, key, own.disk)

    def restart(self, index: int) -> None:
        """Rule 2: only a cluster keeps its commands."""
        if len(self.copies) == 1:
            self.copies[index].load(kept_commands=set())
        else:
            self.reload(index)

    def has_conflict(self, content: Content, sender: Copy | None) -> bool:
        """Rule 1: returns whether a push without `--force` is refused. Lists always merge."""
        return False

    def refuses_store(self, index: int, content: Content) -> bool:
        """Returns whether a `store` without `--force` is refused."""
        return False

    def merge(self, content, sender):
        """Rule 1: returns the shared content, and that of each node, after a push.

        `sender` is the copy that is pushed, or None for a checkout that differs from it.
        """
        if sender:
            return content, self.spread(content, sender)
        shared = take(self.shared, content, differences(self.last_push, content))
        changed = differences(self.shared, shared)
        return shared, [take(copy.disk, shared, changed) for copy in self.copies]

    def spread(self, content, sender):
        """Rule 1: returns the content of each node after `content` has replaced the copy `sender`."""
        changed = set().union(*(differences(content, old) for old in (self.shared, sender.disk, sender.loaded)))
        return [take(copy.disk, content, changed) for copy in self.copies]

    def lost_keys(self, old, new):
        return differences(old, new)

    def install(self, shared, disks, replaceable, ends_commands=True):
        """Gives each node its content. Rule 4: only the values of `replaceable` may be overwritten without a word."""
        changes = []
        for copy, disk in zip(self.copies, disks):
            copy.discard(copy.disk, self.lost_keys(copy.disk, disk) & differences(copy.disk, replaceable))
            changes.append(copy.deploy(disk, ends_commands))
        push = Push(self.last_push, Change(self.shared, shared, self.shared), changes)
        self.shared = shared
        return push

    def push(self, content, sender, is_in_place, is_forced):
        shared, disks = self.merge(content, sender)
        if is_forced:
            shared = content
            disks = [content] * len(self.copies)

        # The stored lines of a node's own file remain stored lines, which no later checkout needs to have.
        pushed = take(self.last_push, content, differences(self.shared, content)) if is_in_place else content
        self.pushes.append(self.install(shared, disks, self.last_push))
        self.last_push = pushed

    def store(self, index, content, is_forced):
        disks = [content] * len(self.copies) if is_forced else self.spread(content, self.copies[index])
        self.install(content, disks, self.shared)

    def changed_back(self, pushes):
        """Rule 3: returns the keys of the lines that one of the last `pushes` changed and another changed back."""
        checkout = pushes[0].previous_push
        ever_changed = set().union(*(differences(push.previous_push, checkout) for push in pushes))
        return ever_changed - differences(self.last_push, checkout)

    def pushed_content(self) -> Content:
        """Rule 4: returns the values that a rollback may overwrite without a word."""
        return self.last_push

    def roll_back(self, count, forced_content=None):
        """Rule 3: undoes the last `count` pushes as one, and is a push of the earlier checkout."""
        undone = self.pushes[-count:]
        checkout = undone[0].previous_push
        if forced_content is not None:
            self.push(forced_content, sender=None, is_in_place=False, is_forced=True)
            self.last_push = checkout
            return

        changed_back = self.changed_back(undone)
        shared, _ = undo([push.shared for push in undone], self.shared, changed_back)
        results = [
            undo([push.nodes[index] for push in undone], copy.disk, changed_back)
            for index, copy in enumerate(self.copies)
        ]

        earlier = [(copy.disk, copy.in_force, copy.commands()) for copy in self.copies]
        disks = [disk for disk, _ in results]
        self.pushes.append(self.install(shared, disks, self.pushed_content(), ends_commands=False))
        self.last_push = checkout
        for index, (copy, (_, restored)) in enumerate(zip(self.copies, results)):
            disk, in_force, commands = earlier[index]
            # An undone rollback has put these commands into force, so they did not come after it.
            reinstated = [item for push in undone for item in push.nodes[index].reinstated.items()]
            ended = {key for key, value in reinstated if in_force.get(key) == value} & differences(disk, copy.disk)
            later = commands - ended
            copy.in_force = take(restored, in_force, later)

            change = self.pushes[-1].nodes[index]
            # A command with which the restored file agrees was also in force before this rollback.
            absorbed = commands - copy.commands()
            change.in_force = take(change.in_force, in_force, (ended & commands) | absorbed)
            change.reinstated = {key: restored.get(key) for key in copy.commands() - later}

    def fail_trial(self):
        """Undoes the last push, and leaves nothing for the next rollback."""
        self.roll_back(1)
        del self.pushes[-2:]
        for copy in self.copies:
            copy.forget_restored()
