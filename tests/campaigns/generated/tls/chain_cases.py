"""Draws a case in which the proxy verifies a certificate chain of its own. `chains.py` describes the format.

A case starts with a valid chain, and gets a few changes. More would hide each other, because the first error usually
ends the handshake.
"""
from itertools import pairwise

from framework import Case

from . import extensions
from .chains import CURVES, YEARS, default_subject
from .dice import Dice

HOSTS = ["a.site.test", "a.site.test", "A.Site.test", "x.a.site.test", "site.test", "a.other.test", "192.0.2.1"]
COMMON_NAMES = [*HOSTS, "a.other.test", "*.site.test", "a*.site.test", "*.test", "a.site.test.", "Alice Smith"]
SUBJECTS = [
    *(f"/O=Test/CN={name}" for name in COMMON_NAMES),
    "/O=Other/CN=a.site.test", "/CN=a.site.test/CN=a.other.test", "/",
    "/O=Test/E=a@site.test", "/O=Test/E=a@other.test",
]
# For each type of name: constraints, and names on both sides of them.
NAMES = {
    "DNS": (
        ["site.test", "site.test", ".site.test", "a.site.test", "other.test", "SITE.test", ""],
        ["a.site.test", "b.site.test", "site.test", "a.other.test", "*.site.test", "asite.test", "a.site.test."],
    ),
    "IP": (["192.0.2.0/24", "0.0.0.0/0", "2001:db8::/32"], ["192.0.2.1", "198.51.100.1", "2001:db8::1"]),
    "email": (
        ["site.test", ".site.test", "a@site.test", ""],
        ["a@site.test", "A@SITE.test", "a@a.site.test", "a@other.test", "site.test"],
    ),
    "URI": (
        ["site.test", ".site.test", "other.test"],
        [
            "spiffe://site.test/a", "https://a.site.test:8443/", "spiffe://other.test/a", "urn:site.test", "site.test",
            "https://a@site.test/", "spiffe://site.test/a:b", "https://site.test?a", "https://site.test:a@other.test/",
            "https://site.test:99999/", "https://[2001:db8::1]/", "file:///a",
        ],
    ),
    "directory": (["/O=Test", "/O=test", "/O=Other", "/"], ["/O=Test/CN=a", "/O=Other/CN=a"]),
    "UPN": (["site.test"], ["a@site.test"]),
    "mailbox": (["site.test"], ["é@site.test", "é@a.site.test", "é@other.test"]),
}
KEYS = [*CURVES, "ed25519", "rsa1024", "rsa2048"]
DIGESTS = ["md5", "sha1", "sha224"]
AUTHORITY_IDS = ["missing", "wrong-key", "serial", "wrong-serial", "serial-alone", "empty"]
POINTS = ["URI:http://crl.test/1", "URI:http://crl.test/2"]
# These lists omit the errors 32 to 63, which HAProxy 3.2 accepts in a list but does not ignore.
ERRORS = [*["all"] * 4, "3", "9,10", "11,12", "23", "2,20,21", "18,19", "7,8", "25,26,79", "66,67,68"]
VERIFY_FETCHES = "fc_err ssl_c_used ssl_c_verify ssl_c_err ssl_c_ca_err ssl_c_ca_err_depth ssl_c_r_dn".split()


class Draft:
    """A chain under construction. `path` leads from the leaf to the root."""

    def __init__(self, dice: Dice) -> None:
        self.dice = dice
        intermediates = dice.choice([[], ["middle"], ["middle"], ["middle", "upper"]])
        self.path = ["leaf"] if dice.random() < 0.08 else ["leaf", *intermediates, "root"]
        self.certificates = {name: [f"issuer {issuer}"] for name, issuer in pairwise(self.path)}
        self.certificates[self.path[-1]] = ["trusted"]
        for name in self.path[1:-1]:
            self.certificates[name].append(dice.choice(["sent", "sent", "sent", "trusted"]))
        self.crls: list[list[str]] = []
        self.hosts: list[str] = []

    def any_certificate(self) -> list[str]:
        return self.dice.choice(list(self.certificates.values()))

    def any_authority(self) -> str:
        return self.dice.choice(self.path[1:] or self.path)

    def name_leaf(self) -> None:
        leaf = self.certificates["leaf"]
        leaf.append(f"subject {self.dice.choice(SUBJECTS)}")
        leaf += self.dice.maybe(0.4, [f"DNS:{name}" for name in NAMES["DNS"][1]], "name")
        self.hosts = HOSTS

    def constrain_names(self) -> None:
        self.name_leaf()
        for kind in self.dice.choices([*NAMES, "DNS", "DNS", "DNS", "URI"], k=self.dice.randint(1, 2)):
            constraints, names = NAMES[kind]
            constrained = "email" if kind == "mailbox" else kind
            keyword = self.dice.choice(["permits", "permits", "excludes"])
            self.certificates[self.any_authority()].append(f"{keyword} {constrained}:{self.dice.choice(constraints)}")
            if kind != "DNS":
                holder = self.certificates["leaf"] if self.dice.random() < 0.85 else self.any_certificate()
                holder.append(f"name {kind}:{self.dice.choice(names)}")

    def limit_purposes(self) -> None:
        self.any_certificate().extend(self.dice.several(list(extensions.PURPOSES), "purpose"))

    def limit_usages(self) -> None:
        self.any_certificate().extend(self.dice.several(list(extensions.USAGES), "usage"))

    def change_basic_constraints(self) -> None:
        self.any_certificate().append(self.dice.choice(["version-1", *(f"basic {name}" for name in extensions.BASIC)]))

    def add_extensions(self) -> None:
        for trait in self.dice.several(list(extensions.OF_CERTIFICATES), "extension"):
            self.any_certificate().append(trait)

    def change_validity(self) -> None:
        self.any_certificate().append(f"validity {self.dice.choice(list(YEARS))}")

    def change_identifiers(self) -> None:
        traits = [f"authority-id {form}" for form in AUTHORITY_IDS]
        traits += ["key-id other", "key-id missing", "serial 0", "serial -1"]
        self.any_certificate().append(self.dice.choice(traits))

    def change_algorithms(self) -> None:
        self.any_certificate().extend(self.dice.maybe(0.7, KEYS, "key"))
        self.any_certificate().extend(self.dice.maybe(0.5, DIGESTS, "digest"))

    def break_signature(self) -> None:
        self.any_certificate().append("wrong-signature")

    def move_certificate(self) -> None:
        """Omits a certificate, or makes it trusted or sent, which gives partial chains and unknown roots."""
        traits = self.any_certificate()
        traits[:] = [trait for trait in traits if trait not in ("sent", "trusted")]
        traits += self.dice.some(0.5, ["sent", "trusted"])

    def add_twin(self) -> None:
        """Adds a second certificate for a CA: a cross-signature by an old root, a renewal, or one with a new key."""
        original = self.any_authority()
        twin = [f"like {original}", self.dice.choice(["sent", "trusted"])]
        twin += self.dice.maybe(0.4, ["expired", "future"], "validity")
        twin += self.dice.some(0.15, ["new-key"])
        if self.dice.random() < 0.6:
            twin.append("issuer old")
            self.certificates["old"] = self.dice.some(0.7, ["trusted"]) + self.dice.some(0.4, ["validity expired"])
        else:
            twin += [trait for trait in self.certificates[original] if trait.startswith("issuer ")]

        self.certificates["twin"] = twin
        if self.dice.random() < 0.5:
            self.certificates = {"twin": twin} | self.certificates
        if self.dice.random() < 0.4:
            self.certificates[original].append("validity expired")
        elif self.dice.random() < 0.4:
            self.certificates[original] = [trait for trait in self.certificates[original] if trait != "trusted"]

    def change_crls(self) -> None:
        self.crls = self.crls or [[f"issuer {name}"] for name in self.path[1:] or self.path]
        subject = self.dice.choice(self.path)
        issuer = self.path[min(self.path.index(subject) + 1, len(self.path) - 1)]
        crl = [f"issuer {issuer}", *self.dice.some(0.4, [f"revokes {subject}"]), *self.crl_traits(issuer)]
        self.certificates[subject] += self.dice.maybe(0.25, POINTS, "point")

        if self.dice.random() < 0.7:
            self.crls = [traits for traits in self.crls if f"issuer {issuer}" not in traits]
        if self.dice.random() < 0.9 or not self.crls:
            self.crls.insert(self.dice.randint(0, len(self.crls)), crl)

    def crl_traits(self, issuer: str) -> list[str]:
        traits = self.dice.maybe(0.3, list(YEARS), "validity")
        traits += self.dice.maybe(0.15, [*POINTS, f"directory:{default_subject(issuer)}"], "point")
        traits += self.dice.maybe(0.15, list(extensions.SCOPES), "scope")
        traits += self.dice.maybe(0.15, list(extensions.OF_CRLS), "extension")
        traits += self.dice.maybe(0.2, list(extensions.OF_CRL_ENTRIES), "entry")
        traits += self.dice.maybe(0.1, AUTHORITY_IDS, "authority-id")
        traits += self.dice.maybe(0.05, DIGESTS, "digest")
        return traits + self.dice.some(0.06, ["wrong-signature", "no-next-update"])


# Each change with its weight.
CHANGES = {
    Draft.constrain_names: 6,
    Draft.change_crls: 6,
    Draft.add_twin: 2,
    Draft.add_extensions: 2,
    Draft.change_basic_constraints: 2,
    Draft.change_identifiers: 2,
    Draft.change_algorithms: 2,
    Draft.name_leaf: 1,
    Draft.limit_purposes: 1,
    Draft.limit_usages: 1,
    Draft.change_validity: 1,
    Draft.move_certificate: 1,
    Draft.break_signature: 0.3,
}


def global_lines(dice: Dice) -> list[str]:
    return dice.maybe(0.3, ["0", "1"], "ssl-security-level")


def draw(dice: Dice) -> Case:
    draft = Draft(dice)
    for change in dice.choices(list(CHANGES), list(CHANGES.values()), k=dice.choice([1, 1, 2, 2, 3])):
        change(draft)

    trust = ["verify required", "ca-file CHAIN.crt"]
    if draft.crls:
        trust.append("crl-file CHAIN.crl")
    settings = [*dice.maybe(0.25, ["TLSv1_2"], "maximum"), "certificate CHAIN"]
    case = {
        "mode": "http",
        "chain": {"certificates": draft.certificates, "crls": draft.crls},
        "visits": [{"settings": settings, "hosts": [""]}],
    }
    if dice.random() < 0.6:
        ignored = dice.maybe(0.35, ERRORS, "crt-ignore-err") + dice.maybe(0.35, ERRORS, "ca-ignore-err")
        return case | {"side": "front", "options": ["crt a.pem", *trust, *ignored], "fetches": VERIFY_FETCHES}

    host = dice.choice(draft.hosts or [""])
    names = dice.maybe(0.7, [f"verifyhost {host}", f"sni str({host})"]) if host else []
    return case | {"side": "back", "default-server": [], "options": trust + names, "fetches": ["bc_err"]}
