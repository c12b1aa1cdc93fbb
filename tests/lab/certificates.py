"""Keys, certificates and CRLs as PEM text, from the program `openssl`."""
import re
import secrets
import subprocess
import tempfile
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from pathlib import Path

EC = "EC -pkeyopt ec_paramgen_curve:P-256"
RSA = "RSA -pkeyopt rsa_keygen_bits:2048"
DATE_FORMAT = "%Y%m%d%H%M%SZ"
# Only `openssl ca` can set the start of the validity before OpenSSL 3.4.
SETTINGS = """\
[ca]
default_ca = issuer
[issuer]
database = index
serial = serial
new_certs_dir = .
default_md = sha256
policy = empty
[req]
distinguished_name = empty
string_mask = {string_mask}
[empty]
[extensions]
{extensions}
"""


def openssl(words: str, *arguments: str, **files: str) -> str:
    """Runs `openssl` in a temporary directory with these files, and returns its output."""
    with tempfile.TemporaryDirectory() as directory:
        for name, text in files.items():
            Path(directory, name).write_text(text)
        result = subprocess.run(["openssl", *words.split(), *arguments], cwd=directory, capture_output=True)
    if result.returncode:
        raise RuntimeError(f"openssl {words}: {result.stderr.decode('latin1')}")
    return result.stdout.decode()


def in_days(days: int) -> datetime:
    return datetime.now(UTC) + timedelta(days=days)


def new_key(algorithm: str = EC) -> str:
    return openssl(f"genpkey -algorithm {algorithm}")


def dh_parameters(group: str) -> str:
    return openssl(f"genpkey -genparam -algorithm DH -pkeyopt group:{group}")


def self_signed(subject: str = "/CN=example.com", algorithm: str = EC, extension: str = "") -> str:
    """Returns a new key, and its certificate for the next 30 days."""
    addition = ["-addext", extension] if extension else []
    return openssl(f"req -x509 -newkey {algorithm} -nodes -keyout - -subj", subject, *addition)


def issue(
    subject: str, start: datetime, end: datetime, extensions: str = "", issuer: str = "", *, key: str = "",
    serial: str = "", string_mask: str = "utf8only",
) -> str:
    """Returns a certificate and its key. `issuer` has the same form, and without it the certificate is self-signed.

    `extensions` are lines of openssl.cnf, and `serial` is hexadecimal. `string_mask` selects the subject's ASN.1 types.
    """
    key = key or new_key()
    settings = SETTINGS.format(string_mask=string_mask, extensions=extensions)
    request = openssl("req -config settings -new -utf8 -key key -subj", subject, settings=settings, key=key)

    words = f"ca -config settings -batch -notext -preserveDN -in request -startdate {start:{DATE_FORMAT}} -enddate {end:{DATE_FORMAT}}"
    words += " -cert issuer -keyfile issuer" if issuer else " -selfsign -keyfile key"
    words += " -extensions extensions" if extensions else ""
    serial = serial or secrets.token_hex(8)
    return openssl(words, settings=settings, request=request, key=key, issuer=issuer, index="", serial=f"{serial}\n") + key


def revocation_list(
    issuer: str, serials: Iterable[str] = (), start: datetime | None = None, end: datetime | None = None,
    extensions: str = "",
) -> str:
    """Returns a CRL, by default for the next 30 days. The arguments have the same forms as those of `issue`."""
    index = "".join(f"R\t490101000000Z\t200101000000Z\t{serial}\tunknown\t/CN={serial}\n" for serial in serials)
    words = "ca -config settings -gencrl -cert issuer -keyfile issuer"
    words += f" -crl_lastupdate {start or in_days(0):{DATE_FORMAT}} -crl_nextupdate {end or in_days(30):{DATE_FORMAT}}"
    words += " -crlexts extensions" if extensions else ""
    return openssl(words, settings=SETTINGS.format(string_mask="utf8only", extensions=extensions), index=index, issuer=issuer)


def public_blocks(text: str) -> list[str]:
    """Returns the certificates and CRLs in a PEM file."""
    return re.findall(r"-----BEGIN (?:CERTIFICATE|X509 CRL)-----[^-]+-----END [^-]+-----\n", text)
