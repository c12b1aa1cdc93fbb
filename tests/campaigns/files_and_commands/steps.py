"""Applies each step to lb and to the model, and compares them.

A step is the name of a method of `Player`, its arguments, and the words of `Manner`. Nodes are numbered from 1, and
`formats.changed` describes the notation of a change. Any sequence is valid, so that a failing one can be shrunk: a step
that is impossible at its place does nothing.
"""

import copy
import shutil
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import clients
import pki
from formats import BANS, CERTIFICATE, CONFIG, CRL, INITIAL, ROLES, STAFF, changed, config_start, render
from lab.certificates import public_blocks
from merge import WHOLE, Lines, difference, entries, is_list, overlay, select
from model import Checkout, Cluster, Node, Options, Outcome, Refused
from nodes import Client, Failure, Machine, Revision, wait

# The objects of the runtime commands for each file.
KINDS = {BANS: "acl", STAFF: "acl", ROLES: "map", CERTIFICATE: "ssl cert", CRL: "ssl crl-file"}
RECORD = ".lb"
IN_PLACE = "in-place"
# The length of a trial that is to be cancelled, in seconds.
ENDLESS_WATCH = 600
# The time after a command in which lb rereads a list's file, in seconds. No client can observe that moment.
REREAD_TIME = 4

# Applies a change to a model.
Rule = Callable[[Cluster, Options], Outcome]


@dataclass
class Manner:
    """How a push, store or rollback is played."""

    # `--force`
    is_forced: bool = False
    # `--fail`: an operator cancels the trial.
    fails: bool = False
    # `--ban=NODE:KEY`: fail2ban appends a line during the trial.
    ban: tuple[int, str] | None = None
    # `--crash=NODE:SECONDS`: a node is killed that long after the start of the command, and restarts after its end.
    crash: tuple[int, float] | None = None

    @staticmethod
    def parse(words: list[str]) -> "Manner":
        manner = Manner(is_forced="--force" in words, fails="--fail" in words)
        for word in words:
            option, _, value = word.partition("=")
            number, _, argument = value.partition(":")
            if option == "--ban":
                manner.ban = (int(number) - 1, argument)
            elif option == "--crash":
                manner.crash = (int(number) - 1, float(argument))
        return manner


class Player:
    def __init__(self, program: Path, directory: Path, addresses: list[str], timeout: float) -> None:
        self.directory = directory
        self.timeout = timeout
        self.machines = [Machine(program, directory / f"lb{number}", address) for number, address in enumerate(addresses, 1)]
        self.config_start = config_start(addresses)
        self.model = Cluster(INITIAL, len(addresses))
        # lb's number for each of the model's versions.
        self.numbers = [0]
        # The highest number so far, which may belong to a failed trial.
        self.last_number = 0
        # Every key that a list has had.
        self.keys = {"g0", "g1", "g2"}
        self.clients: list[Client] = []
        self.manner = Manner()
        # The result of the last step, if that was a change whose result lb has reported.
        self.outcome: Outcome | None = None
        self.refused_files: list[str] = []
        # The arguments of the previous step, if that was a successful push of files that are still the same.
        self.pushed: list[str] = []
        self.counts: Counter[str] = Counter()

    def set_up(self) -> None:
        for machine in self.machines:
            self.create_directory(machine.directory)
            machine.start()
        self.await_quorum()
        self.compare()

    def tear_down(self) -> None:
        for client in self.clients:
            client.process.kill()
            client.process.wait()
        for machine in self.machines:
            machine.crash()

    def apply(self, step: str) -> None:
        method, *words = step.split()
        arguments = [word for word in words if not word.startswith("--")]
        self.manner = Manner.parse(words)
        self.outcome = None
        getattr(self, method)(*arguments)

        is_pushed = method == "push" and self.outcome in (Outcome.ACCEPTED, Outcome.UNCHANGED)
        is_repeated = arguments == self.pushed and not self.manner.is_forced
        if is_pushed and is_repeated and self.outcome is not Outcome.UNCHANGED:
            raise Failure("a repeated push makes a version")
        is_edited = self.manner.ban is not None and IN_PLACE in arguments
        self.pushed = arguments if is_pushed and not is_edited else []

    # Steps in the checkouts.

    def commit(self, checkout: str, name: str, change: str) -> None:
        self.write_checkout(checkout, name, changed(name, self.checkout(checkout).files[name], change))

    def pull(self, checkout: str, source: str) -> None:
        """Copies the files of another checkout."""
        for name, content in self.checkout(source).files.items():
            self.write_checkout(checkout, name, content)

    def clone(self, checkout: str, source: str) -> None:
        """Replaces a checkout by one without a record."""
        self.pull(checkout, source)
        self.checkout(checkout).record = None
        self.checkout(checkout).copied = {}
        shutil.rmtree(self.directory / checkout / RECORD, ignore_errors=True)

    def copy(self, checkout: str, number: str) -> None:
        """Replaces a checkout by a copy of a node's directory, which has a record too."""
        node = self.node(number)
        if not node.is_up or node.version != self.model.tree:
            return
        self.clone(checkout, checkout)
        for name, content in node.disk.items():
            self.write_checkout(checkout, name, content)
        self.checkout(checkout).record = self.model.last_push
        self.checkout(checkout).copied = select(node.version, set(difference(self.model.last_push.tree, node.version)))
        record = self.machine(node).directory / RECORD
        if record.exists():
            shutil.copytree(record, self.directory / checkout / RECORD)

    def sync(self, checkout: str, number: str) -> None:
        """Copies a node's configuration, as a refusal advises."""
        self.write_checkout(checkout, CONFIG, self.node(number).disk[CONFIG])

    # Steps on the nodes.

    def edit(self, number: str, name: str, change: str) -> None:
        node = self.node(number)
        self.write_in_place(node, name, changed(name, node.disk[name], change))

    def distribute(self, number: str, name: str) -> None:
        """Copies a node's file to the other nodes."""
        source = self.node(number)
        for node in self.model.nodes:
            if node is not source:
                self.write_in_place(node, name, source.disk[name])

    def command(self, name: str, change: str) -> None:
        key = change[1:].partition("=")[0] if is_list(name) else WHOLE
        if self.model.running():
            self.set_key(name, key, changed(name, (), change) or None)
            if is_list(name):
                time.sleep(REREAD_TIME)
            self.compare()

    def reload(self, number: str) -> None:
        node = self.node(number)
        if not node.is_up:
            return
        response = self.machine(node).command("reload", "master.sock")
        if "Success=1" not in response:
            raise Failure(f"the reload fails: {response}")
        self.model.reload(node)
        self.await_quorum()
        self.compare()

    def crash(self, number: str) -> None:
        """Kills a node, unless another one is down."""
        if self.model.running() == self.model.nodes:
            node = self.node(number)
            self.machine(node).crash()
            node.is_up = False
            self.counts["crashes between steps"] += 1
            self.await_quorum()

    def start(self, number: str) -> None:
        node = self.node(number)
        if node.is_up:
            return
        self.machine(node).start()
        self.model.start(node)
        self.await_quorum()
        self.await_versions()
        self.compare()

    # Steps that create versions.

    def push(self, number: str, source: str) -> None:
        """Pushes a checkout, or with `in-place` the node's own directory."""
        index = int(number) - 1
        if source == IN_PLACE:
            path = self.machines[index].directory / CONFIG
            self.change(index, ["push", str(path)], lambda model, options: model.push_in_place(model.nodes[index], options))
        else:
            self.checkout(source)
            path = self.directory / source / CONFIG
            self.change(index, ["push", str(path)], lambda model, options: model.push(model.checkouts[source], options))

    def store(self, number: str, name: str, change: str = "") -> None:
        """Stores the node's own file, or a changed copy."""
        index = int(number) - 1
        words = ["store", name]
        content = None
        if change:
            content = changed(name, self.node(number).disk[name], change)
            self.write(self.directory / "upload", name, content)
            words.append(str(self.directory / "upload" / name))
        self.change(index, words, lambda model, options: model.store(model.nodes[index], name, content, options))

    def rollback(self, number: str, age: str = "") -> None:
        """Undoes the last version, or returns to the version that `age` others have followed."""
        if not age:
            self.change(int(number) - 1, ["rollback"], lambda model, options: model.rollback(None, options))
        elif (target := self.listed_version(number, int(age))) is not None:
            words = ["rollback", str(self.numbers[target])]
            self.change(int(number) - 1, words, lambda model, options: model.rollback(target, options))

    def undo(self, number: str, age: str) -> None:
        """Undoes only the store that `age` versions have followed."""
        if (target := self.listed_version(number, int(age))) is not None:
            words = ["rollback", "--only", str(self.numbers[target])]
            self.change(int(number) - 1, words, lambda model, options: model.undo_store(target, options))

    def listed_version(self, number: str, age: int) -> int | None:
        """Returns the index of a version, unless lb has trimmed it from the history."""
        index = len(self.numbers) - 1 - age
        node = self.node(number)
        if index < 0 or not node.is_up:
            return None
        listed = [revision.number for revision in wait(self.machine(node).history)]
        return index if self.numbers[index] in listed else None

    # Files.

    def node(self, number: str) -> Node:
        return self.model.nodes[int(number) - 1]

    def machine(self, node: Node) -> Machine:
        return self.machines[self.model.nodes.index(node)]

    def checkout(self, name: str) -> Checkout:
        if name not in self.model.checkouts:
            self.model.checkouts[name] = Checkout(INITIAL)
            self.create_directory(self.directory / name)
        return self.model.checkouts[name]

    def create_directory(self, directory: Path) -> None:
        for name, content in INITIAL.items():
            self.write(directory, name, content)
        (directory / "ca.pem").write_text(public_blocks(pki.authority())[0])
        (directory / "secret").write_text("0123456789abcdef" * 2)

    def write_checkout(self, checkout: str, name: str, content: Lines) -> None:
        files = self.checkout(checkout).files
        if files[name] != content:
            self.checkout(checkout).files = overlay(files, {name: content})
            self.write(self.directory / checkout, name, content)

    def write_in_place(self, node: Node, name: str, content: Lines) -> None:
        node.edit(name, content)
        self.write(self.machine(node).directory, name, content)

    def write(self, directory: Path, name: str, content: Lines) -> None:
        """Replaces a file atomically, because a node may read it at any time."""
        if is_list(name):
            self.keys |= entries(name, content).keys()
        directory.mkdir(exist_ok=True)
        draft = self.directory / "draft"
        draft.write_text(render(name, content, self.config_start))
        draft.replace(directory / name)

    # Runtime commands.

    def set_key(self, name: str, key: str, value: Lines | None) -> None:
        """Sends the commands that give a key this value on every node."""
        running = self.model.running()
        holders = [node for node in running if (name, key) in self.model.in_force(node)]
        target = f"{KINDS[name]} {name}"
        if value is None:
            if not holders:
                return
            self.send(holders[0], f"del {target} {key}")
        elif not is_list(name):
            machine = self.machine(running[0])
            response = machine.command(f"set {target} <<\n{render(name, value)}") + machine.command(f"commit {target}")
            if "Success!" not in response:
                raise Failure(f"the commit of {name} fails: {response}")
        elif name == ROLES and holders == self.model.nodes:
            self.send(holders[0], f"set {target} {value[0]}")
        else:
            self.keys.add(key)
            if holders:
                self.send(holders[0], f"del {target} {key}")
            self.send(running[0], f"add {target} {value[0]}")
        self.model.command(name, key, value)

    def send(self, node: Node, line: str) -> None:
        """Sends a command, again if an election has interrupted it."""
        def attempt() -> None:
            if response := self.machine(node).command(line).strip():
                raise Failure(f"'{line}' fails: {response}")

        wait(attempt, self.timeout)

    # Changes.

    def change(self, index: int, words: list[str], rule: Rule) -> None:
        """Runs `lb cluster` with these arguments on one node, and applies `rule` to the model."""
        if not self.model.nodes[index].is_up:
            return
        machine = self.machines[index]
        words = [*words, "--force"] if self.manner.is_forced else words
        words = [*words, "--rollback-on", "none", "--watch", str(ENDLESS_WATCH if self.manner.fails else 1)]
        if self.manner.crash and not self.manner.fails and self.model.running() == self.model.nodes:
            self.change_with_crash(machine, words, rule, *self.manner.crash)
            return

        client = wait(lambda: self.begin(machine, words))
        revisions = self.new_revisions(machine)
        options = self.options(revisions, lambda: self.play_trial(machine, client))
        try:
            expected = rule(self.model, options)
            reason = ""
        except Refused as refusal:
            expected = Outcome.REFUSED
            reason = f" ({refusal})"
            self.refused_files = refusal.files
            if revisions:
                raise Failure(f"lb makes a version, but the change should be refused{reason}") from None

        self.outcome = client.outcome()
        if self.outcome != expected and {self.outcome, expected} != {Outcome.ACCEPTED, Outcome.UNCHANGED}:
            raise Failure(f"the outcome is {self.outcome or 'unknown'} instead of {expected}{reason}")
        if reason and self.refused_files and not any(name in client.output() for name in self.refused_files):
            raise Failure(f"the refusal does not name the file{reason}")
        self.counts[expected] += 1
        self.adopt_numbers(wait(lambda: self.settled_revisions(machine)))
        self.compare()

    def spawn_client(self, machine: Machine, words: list[str]) -> Client:
        self.clients.append(machine.spawn_client(words, self.directory / f"client{len(self.clients)}.out"))
        return self.clients[-1]

    def begin(self, machine: Machine, words: list[str]) -> Client:
        """Starts a change, and waits for its end, or for its trial if something is to happen during that."""
        def check_begun() -> None:
            if client.is_running() and not any(revision.is_on_trial for revision in self.new_revisions(machine)):
                raise Failure("the trial does not begin")

        client = self.spawn_client(machine, words)
        if self.manner.fails or self.manner.ban:
            wait(check_begun)
        else:
            client.outcome()
        if not client.is_running() and "Not committed" in client.output():
            raise Failure("the cluster has no quorum")
        return client

    def options(self, revisions: list[Revision], trial: Callable[[], bool]) -> Options:
        """Returns the options with which the model follows lb's choice to make a version that changes nothing."""
        recorded_edits = int(self.model.tree_with_edits() != self.model.tree)
        return Options(self.manner.is_forced, trial, needs_version=len(revisions) > recorded_edits)

    def play_trial(self, machine: Machine, client: Client) -> bool:
        """Returns whether the trial should pass."""
        is_endless = self.manner.fails and client.is_running()
        if is_endless or (self.manner.ban and (client.is_running() or client.outcome() is Outcome.ACCEPTED)):
            self.compare("during the trial, ")
            if self.manner.ban:
                index, key = self.manner.ban
                self.edit(str(index + 1), BANS, f"+{key}")
        if is_endless:
            self.spawn_client(machine, ["rollback"]).outcome()
        return not is_endless

    def change_with_crash(self, machine: Machine, words: list[str], rule: Rule, victim: int, delay: float) -> None:
        """The change may succeed or fail, but the nodes must agree with the history, and that with the client."""
        client = self.spawn_client(machine, words)
        time.sleep(delay)
        self.machines[victim].crash()
        reported = client.outcome()
        self.machines[victim].start()
        self.await_quorum()
        revisions = wait(lambda: self.settled_revisions(machine))
        self.counts["crashes during steps"] += 1

        candidates = self.models_after_crash(rule, victim, revisions, reported)
        if not candidates:
            raise Failure(f"the history has {revisions} after a change that is reported as {reported or 'unknown'}")
        self.model = candidates[0]
        self.adopt_numbers(revisions)

        def select_candidate() -> None:
            failures = []
            for self.model in candidates:
                try:
                    self.check_versions()
                    self.check_nodes()
                    return
                except Failure as failure:
                    failures.append(str(failure))
            raise Failure("after the crash, " + ", or ".join(dict.fromkeys(failures)))

        wait(select_candidate, self.timeout)

    def models_after_crash(self, rule: Rule, victim: int, revisions: list[Revision], reported: Outcome | None) -> list[Cluster]:
        """Returns the states that fit the history: the victim took part in the change, or missed it, or there was none."""
        passes = all(revision.is_accepted for revision in revisions)
        is_success = reported in (Outcome.ACCEPTED, Outcome.UNCHANGED)
        if (is_success and not passes) or (reported is Outcome.ROLLED_BACK and passes) or (reported is Outcome.REFUSED and revisions):
            return []

        candidates = []
        if not revisions and not is_success:
            candidates.append(copy.deepcopy(self.model))
        else:
            for takes_part in [True, False] if len(self.machines) > 1 else [True]:
                model = copy.deepcopy(self.model)
                model.nodes[victim].is_up = takes_part
                recorded_edits = int(model.tree_with_edits() != model.tree)
                try:
                    rule(model, Options(self.manner.is_forced, lambda: passes, len(revisions) > recorded_edits))
                except Refused:
                    continue
                candidates.append(model)

        for model in candidates:
            model.start(model.nodes[victim])
        count = len(self.numbers) + sum(revision.is_accepted for revision in revisions)
        return [model for model in candidates if len(model.versions) == count]

    def new_revisions(self, machine: Machine) -> list[Revision]:
        return [revision for revision in wait(machine.history) if revision.number > self.last_number]

    def settled_revisions(self, machine: Machine) -> list[Revision]:
        revisions = self.new_revisions(machine)
        if any(revision.is_on_trial for revision in revisions):
            raise Failure("the trial does not end")
        return revisions

    def adopt_numbers(self, revisions: list[Revision]) -> None:
        accepted = [revision.number for revision in revisions if revision.is_accepted]
        expected = len(self.model.versions) - len(self.numbers)
        if len(accepted) != expected:
            raise Failure(f"the history gains {len(accepted)} accepted versions instead of {expected}")
        self.numbers += accepted
        self.last_number = max([self.last_number, *(revision.number for revision in revisions)])

    # Comparisons.

    def await_quorum(self) -> None:
        def check(machine: Machine) -> None:
            machine.history()
            if len(self.machines) > 1 and "quorum: yes" not in machine.command("show cluster"):
                raise Failure(f"{machine.directory.name} has no quorum")

        for node in self.model.running():
            wait(lambda: check(self.machine(node)))

    def await_versions(self) -> None:
        wait(self.check_versions, self.timeout)

    def check_versions(self) -> None:
        """Fails while a node catches up, which may have no visible effect."""
        for node in self.model.running():
            machine = self.machine(node)
            if node.version == self.model.tree and (number := machine.installed_version()) != self.numbers[-1]:
                raise Failure(f"{machine.directory.name} has version {number} instead of {self.numbers[-1]}")

    def compare(self, moment: str = "") -> None:
        """Waits until lb agrees with the model, because the other nodes follow a command a moment later."""
        try:
            wait(self.check_nodes, self.timeout)
        except Failure as failure:
            raise Failure(f"{moment}{failure}") from None

    def check_nodes(self) -> None:
        for node, machine in zip(self.model.nodes, self.machines):
            try:
                self.check_disk(node, machine)
                if node.is_up:
                    clients.check(machine.address, self.model.in_force(node), self.keys)
            except Failure as failure:
                raise Failure(f"on {machine.directory.name}, {failure}") from None

    def check_disk(self, node: Node, machine: Machine) -> None:
        for name, content in node.disk.items():
            text = (machine.directory / name).read_bytes().decode(errors="replace")
            if text != render(name, content, self.config_start):
                lines = text.removeprefix(self.config_start).splitlines()
                actual = "another content" if name in (CERTIFICATE, CRL) else [line.strip() for line in lines]
                raise Failure(f"the file {name} has {actual} instead of {list(content)}")
