"""Applies each step to lb and to the model, and compares them.

A step is the name of a method of `Run`, a node's number and further arguments. Any sequence is valid, so that a failing
one can be shrunk: a step that is impossible at its place does nothing.

A change is `+KEY`, `+KEY=VALUE` or `-KEY` for a list, `+ISSUER=NUMBER` or `-ISSUER` for the CRLs, and the new bundle for
the CAs. The certificate takes none, and is renewed. The encoding in which a list is saved may follow its change.
"""

import functools
import re
from dataclasses import dataclass
from pathlib import Path

import clients
import pki
from formats import BANNED, CAS, CERTIFICATE, CRLS, LISTS, ROLES, parse, raw, render
from model import Content, Copy, File, Loss, differences, take
from nodes import CLUSTER, CONFIG, TIMEOUT, Failure, Node, wait
from tls_model import CaFile, Certificate, CrlFile, crl_bundle, crl_numbers

INITIAL = {
    BANNED: {"a": "", "b": ""},
    ROLES: {"ann": "user", "bob": "user"},
    CERTIFICATE: {"serial": "1"},
    CAS: {"cas": "staff"},
    CRLS: {"crls": "partners=2,staff=2"},
}
MODELS = {BANNED: File, ROLES: File, CERTIFICATE: Certificate, CAS: CaFile, CRLS: CrlFile}
KINDS = {BANNED: "acl", ROLES: "map", CERTIFICATE: "ssl cert", CAS: "ssl ca-file", CRLS: "ssl crl-file"}
QUICK = ["--watch", "1", "--rollback-on", "none"]


@dataclass
class Version:
    """A push or rollback to which a rollback can return."""

    number: str
    revision: int
    # By file and node.
    contents: dict
    # The manual does not say whether a rollback's version has a TLS file that was edited in place, and that it has kept.
    has_known_contents: bool = True


def changed(content, change):
    """Applies `+KEY`, `+KEY=VALUE` or `-KEY` to a content."""
    key, _, value = change[1:].partition("=")
    return take(content, {key: value} if change.startswith("+") else {}, {key})


def changed_crls(content: Content, change: str) -> Content:
    """Keeps the last CRL, because lb cannot load an empty file."""
    numbers = {issuer: int(number) for issuer, number in changed(crl_numbers(content), change).items()}
    return crl_bundle(numbers) if numbers else content


@functools.cache
def initial_files() -> dict[str, bytes]:
    files = {name: render(name, content) for name, content in INITIAL.items()}
    files["certs/issuers.pem"] = render(CAS, {"cas": ",".join(pki.AUTHORITIES)})
    files["secret"] = b"0123456789abcdef" * 2
    return files


def write(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)


class Run:
    def __init__(self, program, directory, addresses, timeout):
        self.nodes = [Node(program, directory / f"lb{number}", address) for number, address in enumerate(addresses, 1)]
        self.is_cluster = len(addresses) > 1
        self.timeout = timeout
        self.git = directory / "checkout"
        # The successive contents of each file in the checkout.
        self.commits = {name: [initial_files()[name]] for name in INITIAL}
        self.files = {name: MODELS[name](content, len(addresses)) for name, content in INITIAL.items()}
        self.versions = [Version("0", 0, {})]
        self.last_revision = 0
        self.last_serial = 1
        # Handshakes are expensive, so clients test the CAs and the CRLs only once a step has named their file.
        self.untested = {CAS, CRLS}
        self.reply = ""
        # The size of each node's log before the current step.
        self.log_sizes: list[int] = []

    def start(self):
        for directory in [self.git, *(node.directory for node in self.nodes)]:
            write(directory / "haproxy.cfg", self.config(threads=1))
            for name, data in initial_files().items():
                write(directory / name, data)
        for node in self.nodes:
            node.start()
        wait(self.check_ready)

    def config(self, threads):
        section = CLUSTER.format(*(node.address for node in self.nodes)) if self.is_cluster else ""
        sharing = section + "    shared-config restricted"
        return raw(CONFIG.format(threads=threads, sharing=sharing, revision=self.last_revision))

    def apply(self, step):
        method, number, *arguments = step.split()
        index = int(number) - 1
        self.untested -= set(arguments)
        if self.nodes[index].process is None and method != "restart":
            return
        self.reply = ""
        self.log_sizes = [node.log.stat().st_size for node in self.nodes]
        getattr(self, method)(index, *arguments)
        if method not in ("checkout", "revert", "pull", "edit", "renew"):
            # The other nodes follow a moment later.
            wait(self.check_contents, self.timeout)
            self.check_discarded()

    # Steps that only write files.

    def checkout(self, _index: int, name: str, *change: str) -> None:
        self.write_checkout(name, self.edited(self.git, name, *change))

    def revert(self, _index: int, name: str, count: str) -> None:
        """Returns a file of the checkout to the content that it had `count` changes ago."""
        self.write_checkout(name, self.commits[name][-1 - int(count):][0])

    def pull(self, index: int, name: str) -> None:
        """Copies the node's file into the checkout."""
        self.write_checkout(name, (self.nodes[index].directory / name).read_bytes())

    def write_checkout(self, name: str, data: bytes) -> None:
        write(self.git / name, data)
        self.commits[name].append(data)

    def edit(self, index: int, name: str, *change: str) -> None:
        self.write_in_place(index, name, self.edited(self.nodes[index].directory, name, *change))

    def renew(self, index: int, name: str = CERTIFICATE, *change: str) -> None:
        """Replaces a file in place on all nodes."""
        data = self.edited(self.nodes[index].directory, name, *change)
        for other in range(len(self.nodes)):
            self.write_in_place(other, name, data)

    def write_in_place(self, index: int, name: str, data: bytes) -> None:
        copy = self.files[name].copies[index]
        content = parse(name, data)
        if self.is_cluster and content == copy.disk:
            return
        write(self.nodes[index].directory / name, data)
        copy.edit(content)

    def edited(self, directory: Path, name: str, change: str = "", encoding: str = "utf-8") -> bytes:
        """Returns the file `name` of this directory with a change."""
        content = parse(name, (directory / name).read_bytes())
        if name == CERTIFICATE:
            self.last_serial += 1
            return render(name, {"serial": str(self.last_serial)})
        if name == CAS:
            return render(name, {"cas": change})
        if name == CRLS:
            return render(name, changed_crls(content, change))
        return render(name, changed(content, change), encoding)

    # Runtime commands, reloads and restarts.

    def command(self, index, name, change):
        copies = self.files[name].copies
        key, _, value = change[1:].partition("=")
        has_key = [key in copy.in_force for copy in copies]
        if change.startswith("-") and not any(has_key):
            return
        target = f"{KINDS[name]} {name} {key}"
        if value and all(has_key):
            self.send(index, f"set {target} {value}")
        else:
            if any(has_key) and (value or change.startswith("-")):
                self.send(index, f"del {target}")
            if change.startswith("+"):
                self.send(index, f"add {target} {value}")
        self.files[name].command(index, key, changed({}, change))

    def fail2ban(self, index, name, change):
        self.edit(index, name, change)
        self.command(index, name, change)

    def commit(self, index: int, name: str, *change: str) -> None:
        """Replaces a certificate, CA file or CRL file in memory."""
        self.set_and_commit(index, name, self.edited(self.nodes[index].directory, name, *change))

    def hook(self, index: int, name: str, *change: str) -> None:
        """Replaces a certificate, CA file or CRL file on all disks, and then in memory."""
        self.renew(index, name, *change)
        self.set_and_commit(index, name, (self.nodes[index].directory / name).read_bytes())

    def set_and_commit(self, index: int, name: str, data: bytes) -> None:
        self.reply = self.nodes[index].command(f"set {KINDS[name]} {name} <<\n{data.decode()}")
        self.reply += self.nodes[index].command(f"commit {KINDS[name]} {name}")
        if "Success!" not in self.reply:
            raise Failure(f"the commit of {name} fails")
        content = parse(name, data)
        [key] = content
        self.files[name].command(index, key, content)

    def clear(self, index, name):
        self.send(index, f"clear {KINDS[name]} {name}")
        self.files[name].clear()

    def send(self, index, line):
        def attempt():
            if response := self.nodes[index].command(line).strip():
                raise Failure(f"'{line}' fails: {response}")

        wait(attempt, self.timeout)

    def reload(self, index):
        self.reply = self.nodes[index].command("reload", "master.sock")
        if "Success=1" not in self.reply:
            raise Failure("the reload fails")
        for name, file in self.files.items():
            copy = file.copies[index]
            before = copy.in_force
            commands = copy.commands()
            file.reload(index)

            ended = commands & differences(before, copy.in_force)
            is_named = re.search(f"Discarded runtime changes to .*{name}", self.reply)
            if ended and not is_named:
                raise Failure(f"the reload does not name the discarded {sorted(ended)} of {name}")
            if ended and name in LISTS:
                wait(functools.partial(self.check_saved, index, name, Loss(before, ended, is_command=True)), self.timeout)

    def restart(self, index):
        self.nodes[index].crash()
        self.nodes[index].start()
        wait(self.check_ready)
        for file in self.files.values():
            file.restart(index)

    def stop(self, index):
        """Stops a node without edits of its own. After `restart`, it must be as if it had missed nothing."""
        is_edited = any(
            file.copies[index].is_rewritten or file.copies[index].disk != file.shared for file in self.files.values()
        )
        if len(self.running()) == 3 and not is_edited:
            self.nodes[index].crash()
            wait(self.check_ready)

    # Steps that create versions.

    def push(self, index: int, *options: str) -> None:
        """Pushes the checkout. The options are `in-place`, `new-worker`, `cancelled`, `resolved` and `--force`."""
        node = self.nodes[index]
        source = node.directory if "in-place" in options else self.git
        installed = (node.directory / "haproxy.cfg").read_bytes()
        is_threaded = b"nbthread 2" in installed
        self.last_revision += 1
        write(source / "haproxy.cfg", self.config(threads=2 if is_threaded != ("new-worker" in options) else 1))

        conflicts = [name for name, file in self.files.items() if file.has_conflict(*self.pushed(index, source, name))]
        if conflicts and "--force" not in options:
            self.expect_refusal(node, conflicts, "push", *QUICK, str(source / "haproxy.cfg"))
            if source == node.directory:
                write(source / "haproxy.cfg", installed)
            if "resolved" in options:
                self.resolve(index, conflicts, [option for option in options if option != "resolved"])
            return

        originals = self.versions[0].contents
        first_pushed = self.files.keys() - originals.keys()
        for name, file in self.files.items():
            self.record_original(name)
            file.push(*self.pushed(index, source, name), "in-place" in options, "--force" in options)

        arguments = [*(option for option in options if option == "--force"), source / "haproxy.cfg"]
        if "cancelled" in options:
            self.cancel(node, arguments)
            # Rule 3: a failed trial no longer counts.
            for name in first_pushed:
                del originals[name]
        else:
            self.add_version(self.deploy(node, "push", *QUICK, *arguments), self.last_revision)

    def pushed(self, index: int, source: Path, name: str) -> tuple[Content, Copy | None]:
        """Returns the content that a push sends, and the node's copy if it is the same file."""
        data = (source / name).read_bytes()
        is_own = data == (self.nodes[index].directory / name).read_bytes()
        return parse(name, data), self.files[name].copies[index] if is_own else None

    def resolve(self, index: int, conflicts: list[str], options: list[str]) -> None:
        """Takes the node's side in each conflict and pushes again, so that a conflict does not block a whole sequence."""
        wait(self.check_contents, self.timeout)
        for name in conflicts:
            self.pull(index, name)
        self.push(index, *options)

    def cancel(self, node, arguments):
        with node.spawn("push", "--watch", "600", "--rollback-on", "none", *arguments) as push:
            try:
                wait(lambda: self.check_revision(self.last_revision))
                self.deploy(node, "rollback")
                self.reply += push.communicate(timeout=TIMEOUT)[0]
            finally:
                push.kill()
        for file in self.files.values():
            file.fail_trial()

    def store(self, index: int, name: str, *options: str) -> None:
        """Stores the node's own file."""
        self.store_content(index, name, self.files[name].copies[index].disk, [*options, name])

    def upload(self, index: int, name: str, *words: str) -> None:
        """Stores an edited copy of the node's file. `--force` may follow the change."""
        options = [word for word in words if word == "--force"]
        data = self.edited(self.nodes[index].directory, name, *(word for word in words if word not in options))
        write(self.git / "upload", data)
        self.store_content(index, name, parse(name, data), [*options, name, str(self.git / "upload")])

    def store_content(self, index: int, name: str, content: Content, arguments: list[str]) -> None:
        is_forced = "--force" in arguments
        if self.files[name].refuses_store(index, content) and not is_forced:
            self.expect_refusal(self.nodes[index], [name], "store", *arguments)
            return
        self.record_original(name)
        self.files[name].store(index, content, is_forced)
        self.deploy(self.nodes[index], "store", *arguments)

    def rollback(self, index, count, *options):
        """Undoes the last `count` pushes and rollbacks."""
        count = min(int(count), len(self.versions) - 1)
        target = self.versions[-1 - count]
        if target.revision == self.versions[-1].revision or ("--force" in options and not target.has_known_contents):
            return
        for name, file in self.files.items():
            file.roll_back(count, target.contents[name][index] if "--force" in options else None)
        operand = [target.number] if count > 1 or options else []
        self.add_version(self.deploy(self.nodes[index], "rollback", *QUICK, *options, *operand), target.revision)
        tls_files = [file for name, file in self.files.items() if name not in LISTS]
        self.versions[-1].has_known_contents = all(file.copies[index].disk == file.shared for file in tls_files)

    def run_cluster_command(self, node: Node, *words: str) -> int:
        """Runs `lb cluster`, again if an election has interrupted it. Returns the exit code."""
        def attempt() -> int:
            process = node.spawn(*words)
            self.reply = process.communicate()[0]
            if "Not committed" in self.reply:
                raise Failure("the cluster has no quorum")
            return process.returncode

        return wait(attempt)

    def expect_refusal(self, node: Node, names: list[str], *words: str) -> None:
        """Runs a command that must fail because of these files. It may stop at the first one."""
        code = self.run_cluster_command(node, *words)
        if code != 1:
            raise Failure(f"the {words[0]} exits with {code} instead of refusing {' and '.join(names)}")
        if not any(Path(name).name in self.reply for name in names):
            raise Failure(f"the refused {words[0]} does not name {' or '.join(names)}")

    def deploy(self, node, *words):
        """Runs a command that must succeed. Returns the number of the version."""
        if self.run_cluster_command(node, *words) != 0:
            raise Failure(f"the {words[0]} fails")
        wait(self.check_ready)
        return re.search(r"^Version (\d+)", self.reply, re.MULTILINE)[1]

    def record_original(self, name):
        """Version 0 has each file as each node had loaded it before it was first pushed or stored."""
        self.versions[0].contents.setdefault(name, [copy.loaded for copy in self.files[name].copies])

    def add_version(self, number, revision):
        contents = {name: [file.shared] * len(self.nodes) for name, file in self.files.items()}
        self.versions.append(Version(number, revision, contents))

    # Comparisons.

    def running(self):
        return [(index, node) for index, node in enumerate(self.nodes) if node.process]

    def check_ready(self):
        for index, node in self.running():
            node.get()
            if self.is_cluster and "quorum: yes" not in node.command("show cluster"):
                raise Failure(f"node {index + 1} has no quorum")

    def check_revision(self, revision):
        for index, node in self.running():
            if f"x-revision: {revision}\n" not in node.get():
                raise Failure(f"node {index + 1} does not run revision {revision} of the configuration")

    def check_contents(self):
        """Checks rules 1 to 3."""
        self.check_revision(self.versions[-1].revision)
        for index, _ in self.running():
            for name in self.files:
                self.check_file(index, name)

    def check_file(self, index: int, name: str) -> None:
        node = self.nodes[index]
        copy = self.files[name].copies[index]
        try:
            if name not in self.untested:
                clients.CHECKS[name](node, copy.in_force)
        except Failure as failure:
            raise Failure(f"on node {index + 1}, {failure}, but {name} should have {copy.in_force} in force") from None

        disk = parse(name, (node.directory / name).read_bytes())
        if disk != copy.disk:
            raise Failure(f"on node {index + 1}, the file {name} has {disk} instead of {copy.disk}")

    def check_discarded(self):
        """Checks rule 4."""
        for name, file in self.files.items():
            for index, _ in self.running():
                for loss in file.copies[index].discarded:
                    self.check_loss(index, name, loss)
            for copy in file.copies:
                copy.discarded.clear()

    def check_loss(self, index: int, name: str, loss: Loss) -> None:
        """What a TLS command has committed is only named, and never reaches a disk."""
        if loss.is_command and name not in LISTS:
            if name not in self.reply:
                raise Failure(f"the reply does not name the ended command for {name} on node {index + 1}")
            wait(functools.partial(self.check_logged, index, name), self.timeout)
            return
        if not re.search(f"{name}.* saved as", self.reply):
            raise Failure(f"the reply does not name the discarded {sorted(loss.keys)} of {name} on node {index + 1}")
        wait(functools.partial(self.check_saved, index, name, loss), self.timeout)

    def check_logged(self, index: int, name: str) -> None:
        if raw(name) not in self.nodes[index].log.read_bytes()[self.log_sizes[index]:]:
            raise Failure(f"the log of node {index + 1} does not name the ended command for {name}")

    def check_saved(self, index: int, name: str, loss: Loss) -> None:
        saved = self.nodes[index].directory.glob(f"*/config.history/replaced/{Path(name).name}.*")
        if all(differences(parse(name, path.read_bytes()), loss.content) & loss.keys for path in saved):
            raise Failure(f"no copy has the discarded {sorted(loss.keys)} of {name} on node {index + 1}")
