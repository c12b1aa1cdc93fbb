"""Writes the certificates and CRLs that belong to one case.

The field `chain` has `certificates`, by name, and `crls`. Each is a list of traits such as `issuer root`. Every trait
is optional, so that a case can shrink. The peer presents `leaf`, followed by the certificates that are `sent`. The CA
file has those that are `trusted`.
"""
import functools
import hashlib
import json
from dataclasses import dataclass
from pathlib import Path

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from framework import Case

from . import der, extensions

PrivateKey = ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey | rsa.RSAPrivateKey

# Stands for the case's files in options and settings, as in `ca-file CHAIN.crt`.
PLACEHOLDER = "CHAIN"
CURVES = {"p192": ec.SECP192R1, "p256": ec.SECP256R1, "p384": ec.SECP384R1, "k256": ec.SECP256K1}
DIGESTS = {"md5": hashes.MD5, "sha1": hashes.SHA1, "sha224": hashes.SHA224, "sha256": hashes.SHA256}
RSA_SIGNATURES = {"md5": 4, "sha1": 5, "sha224": 14, "sha256": 11}
ECDSA_SIGNATURES = {"sha1": "1", "sha224": "3.1", "sha256": "3.2"}
YEARS = {
    "current": (2020, 2049),
    "newer": (2022, 2049),
    "expired": (2020, 2021),
    "future": (2048, 2049),
    "reversed": (2049, 2020),
    "forever": (1970, 9999),
}


class Traits:
    def __init__(self, traits: list[str]) -> None:
        self.pairs = [trait.partition(" ")[::2] for trait in traits]

    def all(self, keyword: str) -> list[str]:
        return [value for name, value in self.pairs if name == keyword]

    def has(self, keyword: str) -> bool:
        return bool(self.all(keyword))

    def last(self, keyword: str, default: str) -> str:
        return [default, *self.all(keyword)][-1]


@dataclass
class Identity:
    """A subject with its key. A certificate that is `like` another shares both, as in a cross-signature."""

    subject: bytes
    key: PrivateKey

    def public_key(self) -> bytes:
        return self.key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)

    def key_id(self) -> bytes:
        return hashlib.sha1(self.public_key()).digest()


class Chain:
    def __init__(self, certificates: dict[str, list[str]]) -> None:
        self.traits = {name: Traits(traits) for name, traits in certificates.items()}

    def identity(self, name: str) -> Identity:
        original = self.traits[name].last("like", name)
        subject = self.traits[original].last("subject", default_subject(original))
        owner = name if self.traits[name].has("new-key") else original
        return Identity(der.name(subject), private_key(owner, self.traits[original].last("key", "p256")))

    def issuer(self, name: str) -> str:
        return self.traits[name].last("issuer", name)

    def serial(self, name: str) -> int:
        return int(self.traits[name].last("serial", str(1 + list(self.traits).index(name))))

    def authority_key_id(self, issuer: str, form: str) -> bytes:
        key_id = der.tagged(0x80, self.identity(issuer).key_id())
        names = der.tagged(0xA1, der.tagged(0xA4, self.identity(self.issuer(issuer)).subject))
        serial = der.integer(self.serial(issuer), 0x82)
        fields = {
            "key": key_id,
            "wrong-key": der.tagged(0x80, b"wrong"),
            "serial": names + serial,
            "wrong-serial": key_id + names + der.integer(99, 0x82),
            "serial-alone": key_id + serial,
            "empty": b"",
        }
        return b"" if form == "missing" else der.extension(extensions.AUTHORITY_KEY_ID, der.sequence(fields[form]))

    def certificate_extensions(self, name: str) -> bytes:
        traits = self.traits[name]
        key_id = {"key": self.identity(name).key_id(), "other": b"other", "missing": None}[traits.last("key-id", "key")]
        return b"".join([
            extensions.BASIC[traits.last("basic", "missing" if name == "leaf" else "ca")],
            der.extension(extensions.SUBJECT_KEY_ID, der.octets(key_id)) if key_id else b"",
            self.authority_key_id(self.issuer(name), traits.last("authority-id", "key")),
            extensions.alternative_names(traits.all("name")),
            extensions.name_constraints(traits.all("permits"), traits.all("excludes")),
            extensions.key_usage(traits.all("usage")),
            extensions.purposes(traits.all("purpose")),
            extensions.distribution_points(traits.all("point")),
            *(extensions.OF_CERTIFICATES[extension] for extension in traits.all("extension")),
        ])

    def certificate(self, name: str) -> str:
        traits = self.traits[name]
        own = self.identity(name)
        signer = Signer(self.identity(self.issuer(name)), traits)
        validity = der.sequence(*map(der.time, YEARS[traits.last("validity", "current")]))
        fields = [der.integer(self.serial(name)), signer.algorithm(), signer.name, validity, own.subject]
        fields.append(own.public_key())
        if not traits.has("version-1"):
            fields.insert(0, der.tagged(0xA0, der.integer(2)))
            if encoded := self.certificate_extensions(name):
                fields.append(der.tagged(0xA3, der.sequence(encoded)))
        return der.pem("CERTIFICATE", signer.sign(fields))

    def crl(self, traits: Traits) -> str:
        issuer = traits.last("issuer", "leaf")
        signer = Signer(self.identity(issuer), traits)
        this_update, next_update = map(der.time, YEARS[traits.last("validity", "current")])
        fields = [der.integer(1), signer.algorithm(), signer.name, this_update]
        if not traits.has("no-next-update"):
            fields.append(next_update)

        details = b"".join(extensions.OF_CRL_ENTRIES[name] for name in traits.all("entry"))
        ending = der.time(2020) + (der.sequence(details) if details else b"")
        if entries := [der.sequence(der.integer(self.serial(name)), ending) for name in traits.all("revokes")]:
            fields.append(der.sequence(*entries))

        encoded = self.authority_key_id(issuer, traits.last("authority-id", "key"))
        encoded += extensions.issuing_distribution_point(traits.all("point"), traits.all("scope"))
        encoded += b"".join(extensions.OF_CRLS[name] for name in traits.all("extension"))
        if encoded:
            fields.append(der.tagged(0xA0, der.sequence(encoded)))
        return der.pem("X509 CRL", signer.sign(fields))


class Signer:
    def __init__(self, issuer: Identity, traits: Traits) -> None:
        self.name = issuer.subject
        self.key = issuer.key
        self.is_wrong = traits.has("wrong-signature")
        self.digest = traits.last("digest", "sha256")
        if self.digest == "md5" and not isinstance(self.key, rsa.RSAPrivateKey):
            self.digest = "sha1"

    def algorithm(self) -> bytes:
        if isinstance(self.key, rsa.RSAPrivateKey):
            return der.sequence(der.oid(f"1.2.840.113549.1.1.{RSA_SIGNATURES[self.digest]}"), der.NULL)
        if isinstance(self.key, ec.EllipticCurvePrivateKey):
            return der.sequence(der.oid(f"1.2.840.10045.4.{ECDSA_SIGNATURES[self.digest]}"))
        return der.sequence(der.oid("1.3.101.112"))

    def sign(self, fields: list[bytes]) -> bytes:
        content = der.sequence(*fields)
        message = b"other" if self.is_wrong else content
        if isinstance(self.key, rsa.RSAPrivateKey):
            signature = self.key.sign(message, padding.PKCS1v15(), DIGESTS[self.digest]())
        elif isinstance(self.key, ec.EllipticCurvePrivateKey):
            signature = self.key.sign(message, ec.ECDSA(DIGESTS[self.digest]()))
        else:
            signature = self.key.sign(message)
        return der.sequence(content, self.algorithm(), der.bit_string(signature))


def default_subject(name: str) -> str:
    return f"/O=Test/CN={name}"


@functools.cache
def private_key(_owner: str, kind: str) -> PrivateKey:
    """Returns a key that stays the same for an owner and a kind."""
    if kind in CURVES:
        return ec.generate_private_key(CURVES[kind]())
    if kind == "ed25519":
        return ed25519.Ed25519PrivateKey.generate()
    return rsa.generate_private_key(65537, int(kind.removeprefix("rsa")))


def write(stem: str, description: dict) -> None:
    """Writes the peer's STEM.pem, the CA file STEM.crt and STEM.crl."""
    chain = Chain(description["certificates"])
    texts = {name: chain.certificate(name) for name in chain.traits}
    sent = [text for name, text in texts.items() if chain.traits[name].has("sent")]
    trusted = [text for name, text in texts.items() if chain.traits[name].has("trusted")]
    key = chain.identity("leaf").key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())

    Path(f"{stem}.pem").write_text("".join([texts["leaf"], *sent, key.decode()]))
    Path(f"{stem}.crt").write_text("".join(trusted) or Path("other.crt").read_text())
    Path(f"{stem}.crl").write_text("".join(chain.crl(Traits(traits)) for traits in description["crls"]))


def with_files(case: Case) -> Case:
    """Writes the files of a case, if it has a chain, and returns a copy that refers to them."""
    if "chain" not in case:
        return case
    stem = hashlib.sha256(json.dumps(case["chain"]).encode()).hexdigest()[:20]
    if not Path(f"{stem}.crl").exists():
        write(stem, case["chain"])
    return json.loads(json.dumps(case).replace(PLACEHOLDER, stem))


def describe(case: Case) -> list[str]:
    if "chain" not in case:
        return []
    chain = case["chain"]
    certificates = [f"certificate {name}: {', '.join(traits)}" for name, traits in chain["certificates"].items()]
    return certificates + [f"crl: {', '.join(traits)}" for traits in chain["crls"]]
