"""The certificates, CA files and CRLs that all cases share."""
import hashlib
import ssl
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from lab import certificates
from lab.certificates import EC, RSA

KEYS = {"ec": EC, "rsa": RSA, "ed": "ED25519", "root": EC, "middle": EC}
CA = "basicConstraints = CA:TRUE"


@dataclass(frozen=True)
class Certificate:
    subject: str
    alternative_names: str = ""
    key: str = "ec"
    # The issuer of a self-signed certificate is empty.
    issuer: str = "root"
    extensions: str = ""
    serial: str = "1234"
    first_year: int = 2020
    last_year: int = 2049
    # The ASN.1 types of the subject. `default` permits T61String and BMPString.
    string_mask: str = "utf8only"
    chain: tuple[str, ...] = ()


AUTHORITIES = {
    "root": Certificate("/O=Test/CN=Root", key="root", issuer="", extensions=CA, serial="01"),
    "middle": Certificate("/O=Test/CN=Middle", key="middle", extensions=CA, serial="02"),
    "other": Certificate("/CN=Other", key="rsa", issuer="", extensions=CA),
}
SITES = {
    "a": Certificate("/CN=a.site.test", "DNS:a.site.test"),
    "a-rsa": Certificate("/CN=a.site.test", "DNS:a.site.test", key="rsa"),
    "b": Certificate("/CN=b.site.test", "DNS:Site.Test, DNS:web1.internal", issuer="middle", chain=("middle", "root")),
    "b-ed": Certificate("/CN=b.site.test", key="ed"),
    "any": Certificate("/CN=any", "DNS:*.site.test, DNS:*.internal"),
    "any-rsa": Certificate("/CN=*.site.test", "DNS:*.site.test", key="rsa", issuer="middle"),
    "partial": Certificate("/CN=192.0.2.1", "DNS:a*.site.test, DNS:w*1.internal, IP:192.0.2.2"),
}
USERS = {
    "alice": Certificate("/C=FR/OU=one/OU=two/CN=alice/emailAddress=a@site.test", "email:a@site.test, IP:2001:db8::1"),
    "bob": Certificate("/DC=test/CN=bob+UID=7", "URI:spiffe://site.test/bob", issuer="middle", chain=("middle",)),
    "odd": Certificate('/O=a\\/b, "c"/CN=#Zoë ', "RID:1.2.3", key="rsa", serial="80FF", last_year=2060),
    "old": Certificate("/O=Zoë/CN=Łukasz", string_mask="default", serial="00", first_year=1999),
    "nameless": Certificate("/", "DNS:a.site.test, otherName:msUPN;UTF8:a@site.test"),
    "expired": Certificate("/CN=a.site.test", last_year=2021),
    "revoked": Certificate("/CN=a.site.test", serial="0BAD"),
    "server-only": Certificate("/CN=a.site.test", extensions="extendedKeyUsage = serverAuth"),
    "stranger": Certificate("/CN=a.site.test", issuer="other", chain=("other",), last_year=2021),
    "self-signed": Certificate("/CN=a.site.test", issuer=""),
}
CERTIFICATES = AUTHORITIES | SITES | USERS
COMBINED_FILES = {
    "all.crt": ["root.crt", "middle.crt", "other.crt"],
    "twice.crt": ["root.crt", "root.crt"],
    "with-crl.crt": ["root.crt", "middle.crl"],
    "all.crl": ["root.crl", "middle.crl"],
    "with-ca.crl": ["root.crl", "middle.crl", "middle.crt"],
    "bundle.pem.ecdsa": ["a.pem"],
    "bundle.pem.rsa": ["a-rsa.pem"],
    "with-dh.pem": ["a-rsa.pem", "ffdhe2048.dh"],
    "directory/1.pem": ["b.pem"],
    "directory/2.pem": ["any.pem"],
    "issuers/middle.pem": ["middle.crt", "root.crt"],
}


class Pki:
    """Writes the files into the working directory: NAME.crt, and NAME.pem with the chain and the key."""

    def __init__(self) -> None:
        for name, algorithm in KEYS.items():
            Path(f"{name}.key").write_text(certificates.new_key(algorithm))
        for group in ("ffdhe2048", "ffdhe3072"):
            Path(f"{group}.dh").write_text(certificates.dh_parameters(group))

        self.names = {}
        for name, certificate in CERTIFICATES.items():
            issue(name, certificate)
            der = ssl.PEM_cert_to_DER_cert(Path(f"{name}.crt").read_text())
            self.names[der.hex().upper()] = f"<{name}>"
            self.names[hashlib.sha1(der).hexdigest().upper()] = f"<SHA-1 of {name}>"

        for name in ("root", "middle"):
            Path(f"{name}.crl").write_text(certificates.revocation_list(Path(f"{name}.pem").read_text(), ["0BAD"]))
        for path, parts in COMBINED_FILES.items():
            concatenate(path, parts)

    def named(self, text: str) -> str:
        """Replaces certificates and their digests in hexadecimal, which differ in each run, with names."""
        if len(text) >= 40:
            for digits, name in self.names.items():
                text = text.replace(digits, name)
        return text


def issue(name: str, certificate: Certificate) -> None:
    extensions = certificate.extensions
    if certificate.alternative_names:
        extensions += f"\nsubjectAltName = {certificate.alternative_names}"
    start = datetime(certificate.first_year, 1, 2, 3, 4, 5)
    end = datetime(certificate.last_year, 11, 1)
    issuer = Path(f"{certificate.issuer}.pem").read_text() if certificate.issuer else ""
    key = Path(f"{certificate.key}.key").read_text()
    issued = certificates.issue(
        certificate.subject, start, end, extensions, issuer,
        key=key, serial=certificate.serial, string_mask=certificate.string_mask,
    )
    Path(f"{name}.crt").write_text(issued.removesuffix(key))

    chain = [f"{member}.crt" for member in (name, *certificate.chain)]
    concatenate(f"{name}.pem", [*chain, f"{certificate.key}.key"])


def concatenate(path: str, parts: list[str]) -> None:
    Path(path).parent.mkdir(exist_ok=True)
    Path(path).write_text("".join(Path(part).read_text() for part in parts))
