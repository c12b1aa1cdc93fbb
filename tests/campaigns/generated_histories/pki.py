"""Creates the keys and certificates that files and commands name as PKI(FUNCTION ARGUMENT...), once for each play."""
import base64
import functools
import re
import threading
from collections.abc import Callable

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509 import ocsp
from lab.certificates import in_days, issue, public_blocks, revocation_list, self_signed

VALID_DAYS = 90
LOCK = threading.Lock()


@functools.cache
def certificate(host: str, number: str) -> str:
    return self_signed(f"/O={number}/CN={host}")


def ticket_key(number: str) -> str:
    return base64.b64encode(bytes([int(number)] * 48)).decode()


@functools.cache
def issuer(number: str) -> str:
    return issue(f"/CN=CA {number}", in_days(-1), in_days(VALID_DAYS), "basicConstraints=CA:TRUE")


def authority(number: str) -> str:
    return public_blocks(issuer(number))[0]


@functools.cache
def client(issuer_number: str, user: str) -> str:
    return issue(f"/CN=user {user}", in_days(-1), in_days(VALID_DAYS), issuer=issuer(issuer_number), serial=f"1{user}")


@functools.cache
def revocations(*users: str) -> str:
    return revocation_list(issuer("0"), [f"1{user}" for user in users], in_days(-1), in_days(VALID_DAYS))


@functools.cache
def chain(name: str) -> str:
    return issue(f"/O={name}/CN=site.test", in_days(-1), in_days(VALID_DAYS), issuer=issuer("0")) + authority("0")


@functools.cache
def ocsp_response(name: str, days: str) -> str:
    """Returns, in Base64, a response for `chain(name)` whose next update is due in `days`."""
    leaf, signer = x509.load_pem_x509_certificates(chain(name).encode())
    key = serialization.load_pem_private_key(issuer("0").encode(), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    builder = ocsp.OCSPResponseBuilder().responder_id(ocsp.OCSPResponderEncoding.HASH, signer)
    builder = builder.add_response(leaf, signer, hashes.SHA1(), ocsp.OCSPCertStatus.GOOD, in_days(0), in_days(int(days)), None, None)
    return base64.b64encode(builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.DER)).decode()


FUNCTIONS: list[Callable[..., str]] = [certificate, ticket_key, authority, client, revocations, chain, ocsp_response]


def expand(text: str) -> str:
    def create(found: re.Match[str]) -> str:
        name, *arguments = found[1].split()
        return next(function for function in FUNCTIONS if function.__name__ == name)(*arguments)

    with LOCK:
        return re.sub(r"PKI\(([^)]*)\)", create, text)


def subject(der: bytes) -> str:
    return x509.load_der_x509_certificate(der).subject.rfc4514_string()
