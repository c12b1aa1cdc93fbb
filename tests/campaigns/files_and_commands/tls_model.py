"""The rules of docs/changing-configuration.md for certificates, CA files and CRL files.

Each such file is a single key. The value of "serial" is a certificate's number, that of "cas" a list such as
"staff,partners", and that of "crls" a list of issuers with the numbers of their CRLs, such as "partners=2,staff=5".
"""

from model import Content, Copy, File, Push, differences
from pki import EXPIRED_CRL_NUMBERS


class TlsCopy(Copy):
    def kept_commands(self, content: Content) -> set[str]:
        """Rule 2: a push or `store` also ends a command by replacing what was written to the disk with it."""
        return super().kept_commands(content) - differences(self.disk, content)


class TlsFile(File):
    copy_type = TlsCopy

    def __init__(self, content: Content, size: int) -> None:
        super().__init__(content, size)
        # The edits in place that the last rollback has kept. The manual does not say whether they now count as stored.
        self.kept_edits: list[Content] = []

    def roll_back(self, count: int, forced_content: Content | None = None) -> None:
        super().roll_back(count, forced_content)
        self.kept_edits = [copy.disk for copy in self.copies if copy.disk != self.shared]

    def store(self, index: int, content: Content, is_forced: bool) -> None:
        """Rule 2: storing a TLS file always ends its commit."""
        super().store(index, content, is_forced)
        for copy in self.copies:
            copy.discard(copy.in_force, copy.commands(), is_command=True)
            copy.load(kept_commands=set())

    def lost_keys(self, old: Content, new: Content) -> set[str]:
        return set() if old in self.kept_edits else super().lost_keys(old, new)

    def reload(self, index: int) -> None:
        """Rule 2: a committed content lasts until the node reloads a rewritten file, also in a cluster."""
        if self.copies[index].is_rewritten:
            self.copies[index].load(kept_commands=set())

    def restart(self, index: int) -> None:
        """Rule 3: committed contents are only in memory, so no rollback brings back those of a restarted single node."""
        super().restart(index)
        if len(self.copies) == 1:
            for push in self.pushes:
                [change] = push.nodes
                change.in_force = change.before
                change.reinstated = {}

    def is_changed_by_others(self, copy: Copy, sender: Copy | None) -> bool:
        """A node's own file was edited on top of what had been stored."""
        return copy is not sender and copy.disk != (self.shared if sender else self.last_push)


def serial(certificate: Content) -> int:
    return int(certificate["serial"])


class Certificate(TlsFile):
    def merge(self, content: Content, sender: Copy | None) -> tuple[Content, list[Content]]:
        """Rule 1: the later certificate wins."""
        latest = max(content, *(copy.disk for copy in self.copies), key=serial)
        return latest, [latest] * len(self.copies)

    def lost_keys(self, old: Content, new: Content) -> set[str]:
        return super().lost_keys(old, new) if serial(new) < serial(old) else set()

    def changed_back(self, pushes: list[Push]) -> set[str]:
        """A certificate has no lines, and pushing the earlier one takes nothing back."""
        return set()


class CaFile(TlsFile):
    def has_conflict(self, content: Content, sender: Copy | None) -> bool:
        """Rule 1: both sides have changed the file, and differently."""
        if content == (self.shared if sender else self.last_push):
            return False
        return any(self.is_changed_by_others(copy, sender) and copy.disk != content for copy in self.copies)

    def merge(self, content: Content, sender: Copy | None) -> tuple[Content, list[Content]]:
        """Rule 1: the side that has changed the file wins."""
        if sender or content == self.last_push:
            return super().merge(content, sender)
        return content, [content] * len(self.copies)


def crl_numbers(content: Content) -> dict[str, int]:
    """Returns the number of each issuer's CRL. A higher number has a later date."""
    labels = [label.partition("=") for label in content["crls"].split(",")]
    return {issuer: int(number) for issuer, _, number in labels}


def crl_bundle(numbers: dict[str, int]) -> Content:
    return {"crls": ",".join(f"{issuer}={number}" for issuer, number in sorted(numbers.items()))}


def renewed(content: Content, others: list[Content]) -> Content:
    """Returns the newest CRL for each issuer of `content`."""
    bundles = [crl_numbers(bundle) for bundle in (content, *others)]
    return crl_bundle({issuer: max(bundle.get(issuer, 0) for bundle in bundles) for issuer in bundles[0]})


def with_commits(content: Content, copies: list[Copy]) -> Content:
    """Rule 1: a file gets the newer CRLs of the commands that it ends."""
    return renewed(content, [copy.in_force for copy in copies if copy.commands() - copy.kept_commands(content)])


class CrlFile(TlsFile):
    def has_conflict(self, content: Content, sender: Copy | None) -> bool:
        """Rule 1: both sides have changed the file, and the push lacks one of the nodes' issuers."""
        if content == (self.shared if sender else self.last_push):
            return False
        changed = [copy.disk for copy in self.copies if self.is_changed_by_others(copy, sender)]
        return any(crl_numbers(disk).keys() - crl_numbers(content).keys() for disk in changed)

    def merge(self, content: Content, sender: Copy | None) -> tuple[Content, list[Content]]:
        """Rule 1: the newer CRL of each issuer wins, also over an older one that was edited in place."""
        newest = with_commits(renewed(content, [self.shared, *(copy.disk for copy in self.copies)]), self.copies)
        if content != (self.shared if sender else self.last_push) and newest != self.shared:
            return newest, [newest] * len(self.copies)

        # The push brings nothing new.
        disks = self.spread(content, sender) if sender else [copy.disk for copy in self.copies]
        return self.shared, [with_commits(renewed(disk, [self.shared]), [copy]) for copy, disk in zip(self.copies, disks)]

    def pushed_content(self) -> Content:
        """A push has installed the merged bundle, which is in no checkout."""
        return self.shared

    def refuses_store(self, index: int, content: Content) -> bool:
        """Returns whether a new CRL has expired, a CRL is older than on some node, or a valid one has no successor."""
        own = self.copies[index]
        current = crl_numbers(renewed(own.in_force, [copy.disk for copy in self.copies if copy is not own]))
        stored = crl_numbers(content)
        for issuer, number in stored.items():
            if number < current.get(issuer, 0) or (number in EXPIRED_CRL_NUMBERS and number != current.get(issuer)):
                return True
        return any(issuer not in stored and number not in EXPIRED_CRL_NUMBERS for issuer, number in current.items())

    def lost_keys(self, old: Content, new: Content) -> set[str]:
        is_renewed = all(number <= crl_numbers(new).get(issuer, 0) for issuer, number in crl_numbers(old).items())
        return set() if is_renewed else super().lost_keys(old, new)

    def changed_back(self, pushes: list[Push]) -> set[str]:
        """Pushing an earlier CRL takes nothing back."""
        return set()
