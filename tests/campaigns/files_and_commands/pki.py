"""Numbered certificates and CRLs from one CA. All dates are fixed, and a higher number has a later date."""

import functools
import threading
from collections.abc import Callable
from datetime import datetime, timedelta

from lab.certificates import issue, revocation_list

START = datetime(2020, 1, 1)
END = datetime(2049, 1, 1)
ISSUER_KEY_ID = "authorityKeyIdentifier = keyid"
# The serial numbers of number 0.
FIRST_SITE_SERIAL = 0x1000
FIRST_CLIENT_SERIAL = 0x2000

LOCK = threading.RLock()


def created_once(create: Callable[[int], str]) -> Callable[[int], str]:
    """Caches a function under a lock, because two threads would otherwise create different keys for one number."""
    cached = functools.cache(create)

    def get(number: int) -> str:
        with LOCK:
            return cached(number)

    return get


@functools.cache
def authority() -> str:
    return issue("/CN=Authority", START, END, "basicConstraints = critical, CA:TRUE\nsubjectKeyIdentifier = hash")


@created_once
def site(number: int) -> str:
    start = START + timedelta(hours=number)
    return issue("/CN=site.test", start, END, "subjectAltName = DNS:site.test", authority(), serial=f"{FIRST_SITE_SERIAL + number:X}")


@created_once
def client(number: int) -> str:
    return issue(f"/CN=client{number}", START, END, ISSUER_KEY_ID, authority(), serial=f"{FIRST_CLIENT_SERIAL + number:X}")


@created_once
def crl(number: int) -> str:
    """Returns the CRL that revokes the clients from 0 to `number`."""
    revoked = [f"{FIRST_CLIENT_SERIAL + client:X}" for client in range(number + 1)]
    return revocation_list(authority(), revoked, START + timedelta(hours=number), END, ISSUER_KEY_ID)
