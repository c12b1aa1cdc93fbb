"""The certificates that all seeds share. Each file has a certificate and its key."""
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from sites import HOST


@dataclass(frozen=True)
class Identity:
    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey


def issue(name: str, issuer: Identity | None, first_day: int = -1, last_day: int = 365) -> Identity:
    """Issues a certificate for servers and clients, or without `issuer` a root. The days count from today."""
    key = ec.generate_private_key(ec.SECP256R1())
    signing_key = issuer.key if issuer else key
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    builder = x509.CertificateBuilder(
        issuer_name=issuer.certificate.subject if issuer else subject,
        subject_name=subject,
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
    )
    builder = builder.not_valid_before(datetime.now(UTC) + timedelta(days=first_day))
    builder = builder.not_valid_after(datetime.now(UTC) + timedelta(days=last_day))
    builder = builder.add_extension(x509.BasicConstraints(ca=not issuer, path_length=None), critical=True)
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    builder = builder.add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signing_key.public_key()), critical=False)
    if issuer:
        purposes = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
        builder = builder.add_extension(purposes, critical=False)
        builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
    else:
        usage = x509.KeyUsage(
            key_cert_sign=True, crl_sign=True, digital_signature=False, content_commitment=False, key_encipherment=False,
            data_encipherment=False, key_agreement=False, encipher_only=False, decipher_only=False,
        )
        builder = builder.add_extension(usage, critical=True)
    return Identity(builder.sign(signing_key, hashes.SHA256()), key)


def write_all(directory: Path) -> None:
    root = issue("Root", None, -800, 3650)
    for name, authority in {"ca": root, "other-ca": issue("Other root", None, -800, 3650)}.items():
        (directory / f"{name}.pem").write_bytes(authority.certificate.public_bytes(Encoding.PEM))

    identities = {
        "valid": issue(HOST, root),
        "renewed": issue(HOST, root, last_day=390),
        "expired": issue(HOST, root, -365, -1),
        "premature": issue(HOST, root, first_day=2),
        "untrusted": issue(HOST, issue("Unknown root", None)),
        "misnamed": issue("other.test", root),
    }
    for name, identity in identities.items():
        key = identity.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        (directory / f"{name}.pem").write_bytes(identity.certificate.public_bytes(Encoding.PEM) + key)
