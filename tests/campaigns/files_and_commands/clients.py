"""Checks with real clients what is in force on a node."""

import functools
import re
import ssl
import tempfile

import pki
from formats import BANS, CERTIFICATE, CONFIG, CRL, HTTP_PORT, PAGE, ROLES, STAFF, TLS_PORT
from lab.certificates import public_blocks
from lab.sockets import connect, tls_context
from merge import WHOLE, Lines
from model import Place
from nodes import TIMEOUT, Failure, exchange

InForce = dict[Place, Lines]


def check(address: str, expected: InForce, keys: set[str]) -> None:
    """Compares the responses with `expected`. The lists are tested for `keys`."""
    # One connection carries all requests, and ends with the error page.
    requests = [f"GET /key?{key} HTTP/1.1\r\nhost: site.test\r\n\r\n" for key in sorted(keys)]
    responses = exchange((address, HTTP_PORT), "".join(requests) + "GET /page HTTP/1.0\r\n\r\n")
    check_lists(responses, expected, keys)

    settings = {f"{setting} {value}" for setting, value in re.findall(r"^x-(s\d): (.*)", responses, re.MULTILINE)}
    expect(CONFIG, sorted(settings), [line for line in expected[CONFIG, WHOLE] if not line.startswith("#")])
    expect(PAGE, re.findall(r"^x-page: (.*)", responses, re.MULTILINE), list(expected[PAGE, WHOLE]))
    check_tls(address, int(expected[CERTIFICATE, WHOLE][0]), int(expected[CRL, WHOLE][0]))


def expect(name: str, actual: list[str], expected: list[str]) -> None:
    if actual != expected:
        raise Failure(f"{name} has {actual} in force instead of {expected}")


def check_lists(responses: str, expected: InForce, keys: set[str]) -> None:
    results = re.findall(r"^x-key: (.*)/(.*)/(.*)/(.*)", responses, re.MULTILINE)
    if len(results) != len(keys):
        raise Failure(f"{len(results)} of {len(keys)} requests get a response")
    actual = {
        BANS: [key for key, ban, _, _ in results if ban],
        STAFF: [key for key, _, staff, _ in results if staff],
        ROLES: [f"{key} {role}" for key, _, _, role in results if role],
    }
    for name, lines in actual.items():
        expect(name, lines, [expected[name, key][0] for key in sorted(keys) if (name, key) in expected])


def check_tls(address: str, certificate: int, crl: int) -> None:
    """The last revoked client and the first other one identify a CRL."""
    if visit(address, crl) is not None:
        raise Failure(f"{CRL} in force is older than number {crl}")
    served = visit(address, crl + 1)
    if served is None:
        raise Failure(f"{CRL} in force is newer than number {crl}")
    if served != ssl.PEM_cert_to_DER_cert(public_blocks(pki.site(certificate))[0]):
        raise Failure(f"{CERTIFICATE} in force is not number {certificate}")


@functools.cache
def client_context(number: int) -> ssl.SSLContext:
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(pki.client(number))
        file.flush()
        return tls_context(certificate=file.name)


def visit(address: str, client: int) -> bytes | None:
    """Returns the server's certificate if the server admits this client.

    A request is needed, because in TLS 1.3 a client finishes its handshake before the server has verified it.
    """
    context = client_context(client)
    connection = connect((address, TLS_PORT), TIMEOUT)
    try:
        with connection, context.wrap_socket(connection) as stream:
            certificate = stream.getpeercert(binary_form=True)
            stream.sendall(b"GET /key HTTP/1.0\r\n\r\n")
            return certificate if stream.recv(100).startswith(b"HTTP/") else None
    except (ssl.SSLError, ConnectionError):
        return None
