"""Applies each step to lb and to the model, and compares them.

A step is the name of a method of `Run`, a node's number and further arguments. Any sequence is valid, so that a failing
one can be shrunk: a step that is impossible at its place does nothing.
"""

import functools
import re
from dataclasses import dataclass

from formats import BANNED, CERTIFICATE, ROLES, parse, render
from model import Certificate, File, differences, take
from nodes import CLUSTER, CONFIG, TIMEOUT, Failure, Node, wait

INITIAL = {BANNED: {"a": "", "b": ""}, ROLES: {"ann": "user", "bob": "user"}, CERTIFICATE: {"serial": "1"}}
KINDS = {BANNED: "acl", ROLES: "map", CERTIFICATE: "ssl cert"}
QUICK = ["--watch", "1", "--rollback-on", "none"]


@dataclass
class Version:
    """A push or rollback to which a rollback can return."""

    number: str
    revision: int
    # By file and node.
    contents: dict


def changed(content, change):
    """Applies `+KEY`, `+KEY=VALUE` or `-KEY` to a content."""
    key, _, value = change[1:].partition("=")
    return take(content, {key: value} if change.startswith("+") else {}, {key})


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


class Run:
    def __init__(self, program, directory, addresses, timeout):
        self.nodes = [Node(program, directory / f"lb{number}", address) for number, address in enumerate(addresses, 1)]
        self.is_cluster = len(addresses) > 1
        self.timeout = timeout
        self.git = directory / "checkout"
        self.files = {
            name: (Certificate if name == CERTIFICATE else File)(content, len(addresses))
            for name, content in INITIAL.items()
        }
        self.versions = [Version("0", 0, {})]
        self.last_revision = 0
        self.last_serial = 1
        self.reply = ""

    def start(self):
        for directory in [self.git, *(node.directory for node in self.nodes)]:
            write(directory / "haproxy.cfg", self.config(threads=1))
            write(directory / "secret", "0123456789abcdef" * 2)
            for name, content in INITIAL.items():
                write(directory / name, render(content))
        for node in self.nodes:
            node.start()
        wait(self.check_ready)

    def config(self, threads):
        section = CLUSTER.format(*(node.address for node in self.nodes)) if self.is_cluster else ""
        sharing = section + "    shared-config restricted"
        return CONFIG.format(threads=threads, sharing=sharing, revision=self.last_revision)

    def apply(self, step):
        method, number, *arguments = step.split()
        index = int(number) - 1
        if self.nodes[index].process is None and method != "restart":
            return
        self.reply = ""
        getattr(self, method)(index, *arguments)
        if method not in ("edit", "checkout", "renew"):
            # The other nodes follow a moment later.
            wait(self.check_contents, self.timeout)
            self.check_discarded()

    # Steps that only write files.

    def checkout(self, _index, name, change=None):
        write(self.git / name, render(self.edited(self.git / name, change)))

    def edit(self, index, name, change):
        content = self.edited(self.nodes[index].directory / name, change)
        self.write_in_place(index, name, content)

    def renew(self, _index):
        """Replaces the certificate in place on all nodes."""
        content = self.renewal()
        for index in range(len(self.nodes)):
            self.write_in_place(index, CERTIFICATE, content)

    def write_in_place(self, index, name, content):
        copy = self.files[name].copies[index]
        if self.is_cluster and content == copy.disk:
            return
        write(self.nodes[index].directory / name, render(content))
        copy.edit(content)

    def edited(self, path, change):
        return changed(parse(path.read_text()), change) if change else self.renewal()

    def renewal(self):
        self.last_serial += 1
        return {"serial": str(self.last_serial)}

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
            is_named = re.search(f"Discarded runtime changes to [^.]*{name}", self.reply)
            if ended and not is_named:
                raise Failure(f"the reload does not name the discarded {sorted(ended)} of {name}")
            if ended:
                wait(functools.partial(self.check_saved, index, name, before, ended), self.timeout)

    def restart(self, index):
        self.nodes[index].crash()
        self.nodes[index].start()
        wait(self.check_ready)
        for file in self.files.values():
            if self.is_cluster:
                file.reload(index)
            else:
                file.copies[index].load(kept_commands=set())

    def stop(self, index):
        """Stops a node without edits of its own. After `restart`, it must be as if it had missed nothing."""
        is_edited = any(
            file.copies[index].is_rewritten or file.copies[index].disk != file.shared for file in self.files.values()
        )
        if len(self.running()) == 3 and not is_edited:
            self.nodes[index].crash()
            wait(self.check_ready)

    # Steps that create versions.

    def push(self, index, *options):
        """Pushes the checkout. The options are `in-place`, `new-worker`, `cancelled` and `--force`."""
        node = self.nodes[index]
        source = node.directory if "in-place" in options else self.git
        is_threaded = "nbthread 2" in (node.directory / "haproxy.cfg").read_text()
        self.last_revision += 1
        write(source / "haproxy.cfg", self.config(threads=2 if is_threaded != ("new-worker" in options) else 1))
        originals = self.versions[0].contents
        first_pushed = self.files.keys() - originals.keys()
        for name, file in self.files.items():
            text = (source / name).read_text()
            sender = file.copies[index] if text == (node.directory / name).read_text() else None
            self.record_original(name)
            file.push(parse(text), sender, "in-place" in options, "--force" in options)

        arguments = [*(option for option in options if option == "--force"), source / "haproxy.cfg"]
        if "cancelled" in options:
            self.cancel(node, arguments)
            # Rule 3: a failed trial no longer counts.
            for name in first_pushed:
                del originals[name]
        else:
            self.add_version(self.deploy(node, "push", *QUICK, *arguments), self.last_revision)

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

    def store(self, index, name, *options):
        """Stores the node's own file."""
        self.record_original(name)
        self.files[name].store(index, self.files[name].copies[index].disk, "--force" in options)
        self.deploy(self.nodes[index], "store", *options, name)

    def upload(self, index, name, change=None):
        """Stores an edited copy of the node's file."""
        content = self.edited(self.nodes[index].directory / name, change)
        write(self.git / "upload", render(content))
        self.record_original(name)
        self.files[name].store(index, content, is_forced=False)
        self.deploy(self.nodes[index], "store", name, self.git / "upload")

    def rollback(self, index, count, *options):
        """Undoes the last `count` pushes and rollbacks."""
        count = min(int(count), len(self.versions) - 1)
        target = self.versions[-1 - count]
        if target.revision == self.versions[-1].revision:
            return
        for name, file in self.files.items():
            file.roll_back(count, target.contents[name][index] if "--force" in options else None)
        operand = [target.number] if count > 1 or options else []
        self.add_version(self.deploy(self.nodes[index], "rollback", *QUICK, *options, *operand), target.revision)

    def deploy(self, node, *words):
        """Runs `lb cluster`, again if an election has interrupted it. Returns the number of the version."""
        def attempt():
            process = node.spawn(*words)
            self.reply = process.communicate()[0]
            if "Not committed" in self.reply:
                raise Failure("the cluster has no quorum")
            return process.returncode

        if wait(attempt) != 0:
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
        for index, node in self.running():
            for name, file in self.files.items():
                copy = file.copies[index]
                disk = parse((node.directory / name).read_text())
                if disk != copy.disk:
                    raise Failure(f"on node {index + 1}, the file {name} has {disk} instead of {copy.disk}")
                in_force = parse(node.command(f"show {KINDS[name]} {name}"))
                if in_force != copy.in_force:
                    raise Failure(f"on node {index + 1}, {name} has {in_force} in force instead of {copy.in_force}")

    def check_discarded(self):
        """Checks rule 4."""
        for name, file in self.files.items():
            for index, _ in self.running():
                for content, keys in file.copies[index].discarded:
                    if not re.search(f"{name}.* saved as", self.reply):
                        raise Failure(f"the reply does not name the discarded {sorted(keys)} of {name} on node {index + 1}")
                    wait(functools.partial(self.check_saved, index, name, content, keys), self.timeout)
            for copy in file.copies:
                copy.discarded.clear()

    def check_saved(self, index, name, content, keys):
        saved = self.nodes[index].directory.glob(f"*/config.history/replaced/{name.rpartition('/')[2]}.*")
        if all(differences(parse(path.read_text()), content) & keys for path in saved):
            raise Failure(f"no copy has the discarded {sorted(keys)} of {name} on node {index + 1}")
