"""Certificates and CRLs with labels. All dates are fixed, so no result depends on the time of the run."""

import functools
from datetime import datetime

from lab.certificates import issue, public_blocks, revocation_list

# The common name of each CA. `staff2` succeeds `staff`, with the same name, a new key and a later date.
AUTHORITIES = {"partners": "Partners", "staff": "Staff", "staff2": "Staff"}

# Each CA numbers its CRLs in the order of their dates. CRL number N revokes the CA's clients 1 to N.
CRL_NUMBERS = range(1, 10)
EXPIRED_CRL_NUMBERS = {1, 6}

ISSUER_KEY_ID = "authorityKeyIdentifier = keyid"

# The label of each certificate and CRL that this process has created, by its PEM block.
LABELS: dict[str, str] = {}


def labels(text: str) -> list[str]:
    return [LABELS.get(block, "unknown") for block in public_blocks(text)]


def labelled(label: str, text: str) -> str:
    [block] = public_blocks(text)
    LABELS[block] = label
    return text


def certify(label: str, name: str, extensions: str, serial: int, issuer: str = "") -> str:
    """Returns a certificate with its key. A higher serial number, up to 59, is valid from a later time."""
    start, end = (datetime(year, 1, 1, minute=serial) for year in (2020, 2049))
    return labelled(label, issue(f"/CN={name}", start, end, extensions, issuer, serial=f"{serial:02}"))


@functools.cache
def site(serial: int) -> str:
    return certify(str(serial), "site.test", "subjectAltName = DNS:site.test", serial)


@functools.cache
def authority(name: str) -> str:
    extensions = "basicConstraints = critical, CA:TRUE\nsubjectKeyIdentifier = hash"
    return certify(name, AUTHORITIES[name], extensions, 50 + list(AUTHORITIES).index(name))


@functools.cache
def client(issuer: str, number: int) -> str:
    return certify("client", f"client{number}", ISSUER_KEY_ID, number, authority(issuer))


@functools.cache
def crl(issuer: str, number: int) -> str:
    revoked = [f"{serial:02}" for serial in range(1, number + 1)]
    end = datetime(2021 if number in EXPIRED_CRL_NUMBERS else 2049, 1, 1)
    return labelled(f"{issuer}={number}", revocation_list(authority(issuer), revoked, datetime(2020, 2, number), end, ISSUER_KEY_ID))
