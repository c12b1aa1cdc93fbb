"""Creates certificates and CRLs with `openssl`. All dates are fixed, so no result depends on the time of the run."""

import functools
import re
import subprocess
import tempfile
from pathlib import Path

# The common name of each CA. `staff2` succeeds `staff`, with the same name, a new key and a later date.
AUTHORITIES = {"partners": "Partners", "staff": "Staff", "staff2": "Staff"}

# Each CA numbers its CRLs in the order of their dates. CRL number N revokes the CA's clients 1 to N.
CRL_NUMBERS = range(1, 10)
EXPIRED_CRL_NUMBERS = {1, 6}

# Only `openssl ca` can set the start of the validity before OpenSSL 3.4.
SETTINGS = """\
[ca]
default_ca = own
[own]
database = index
serial = serial
new_certs_dir = .
default_md = sha256
policy = policy
crl_extensions = crl
[policy]
commonName = supplied
[req]
distinguished_name = policy
[site]
subjectAltName = DNS:site.test
[authority]
basicConstraints = critical, CA:TRUE
subjectKeyIdentifier = hash
[client]
authorityKeyIdentifier = keyid
[crl]
authorityKeyIdentifier = keyid
"""

# The label of each certificate and CRL that this process has created, by its PEM block.
LABELS: dict[str, str] = {}


def blocks(text: str) -> list[str]:
    """Returns the certificates and CRLs in a PEM file."""
    return re.findall(r"-----BEGIN (?:CERTIFICATE|X509 CRL)-----[^-]+-----END [^-]+-----\n", text)


def labels(text: str) -> list[str]:
    return [LABELS.get(block, "unknown") for block in blocks(text)]


def create(label: str, script: str, **files: str) -> str:
    """Runs a script in a directory with these files, and returns its output, which has one certificate or CRL."""
    with tempfile.TemporaryDirectory() as directory:
        for name, text in {"settings": SETTINGS, "index": "", **files}.items():
            Path(directory, name).write_text(text)
        result = subprocess.run(["sh", "-ec", script], cwd=directory, capture_output=True, text=True, check=True)
    [block] = blocks(result.stdout)
    LABELS[block] = label
    return result.stdout


def certify(label: str, name: str, kind: str, serial: int, issuer: str = "") -> str:
    """Returns a certificate with its key. A higher serial number, up to 59, is valid from a later time."""
    signer = "-cert issuer -keyfile issuer" if issuer else "-selfsign -keyfile key"
    script = f"""
        openssl req -config settings -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} \\
            -keyout key -out request
        openssl ca -config settings -batch -notext {signer} -extensions {kind} -in request \\
            -startdate 20010100{serial:02}00Z -enddate 49010100{serial:02}00Z
        cat key
    """
    return create(label, script, serial=f"{serial:02}\n", issuer=issuer)


@functools.cache
def site(serial: int) -> str:
    return certify(str(serial), "site.test", "site", serial)


@functools.cache
def authority(name: str) -> str:
    return certify(name, AUTHORITIES[name], "authority", 50 + list(AUTHORITIES).index(name))


@functools.cache
def client(issuer: str, number: int) -> str:
    return certify("client", f"client{number}", "client", number, authority(issuer))


@functools.cache
def crl(issuer: str, number: int) -> str:
    revoked = [f"R\t490101000000Z\t200101000000Z\t{serial:02}\tunknown\t/CN={serial}\n" for serial in range(1, number + 1)]
    last_year = 21 if number in EXPIRED_CRL_NUMBERS else 49
    script = f"""
        openssl ca -config settings -gencrl -cert issuer -keyfile issuer \\
            -crl_lastupdate 2002{number:02}000000Z -crl_nextupdate {last_year}0101000000Z
    """
    return create(f"{issuer}={number}", script, index="".join(revoked), issuer=authority(issuer))
