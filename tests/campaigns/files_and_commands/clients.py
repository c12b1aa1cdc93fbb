"""Checks with real clients which content of a file is in force on a node."""

import functools
import re
import socket
import ssl
import tempfile

import pki
from formats import BANNED, CAS, CERTIFICATE, CRLS, ROLES, ZOE, ZOE_IN_LATIN_1
from lab.sockets import tls_context
from model import Content
from nodes import CAS_PORT, CERTIFICATE_PORT, CRLS_PORT, TIMEOUT, Failure, Node
from tls_model import crl_numbers

# The keys that steps may use, because clients test only these.
USERS = {BANNED: ["a", "b", "c", ZOE], ROLES: ["ann", "bob", ZOE]}


@functools.cache
def client_context(issuer: str, number: int) -> ssl.SSLContext:
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(pki.client(issuer, number))
        file.flush()
        return tls_context(certificate=file.name)


def is_admitted(node: Node, port: int, issuer: str, number: int) -> bool:
    """Sends a request, because in TLS 1.3 a client finishes its handshake before the server has verified it."""
    context = client_context(issuer, number)
    with socket.create_connection((node.address, port), TIMEOUT) as connection:
        try:
            with context.wrap_socket(connection) as stream:
                stream.sendall(b"GET / HTTP/1.0\r\n\r\n")
                return stream.recv(100).startswith(b"HTTP/")
        except (ssl.SSLError, ConnectionError):
            return False


def expect_client(node: Node, port: int, issuer: str, number: int, is_expected: bool) -> None:
    if is_admitted(node, port, issuer, number) != is_expected:
        raise Failure(f"client {number} of {issuer} is {'refused' if is_expected else 'admitted'}")


def check_banned(node: Node, content: Content) -> None:
    for user in [*USERS[BANNED], ZOE_IN_LATIN_1]:
        status = node.get(user).partition("\n")[0]
        if (" 403 " if user in content else " 200 ") not in status:
            raise Failure(f"{user!r} gets {status!r}")


def check_roles(node: Node, content: Content) -> None:
    for user in [*USERS[ROLES], ZOE_IN_LATIN_1]:
        role = "".join(re.findall("x-role: (.*)", node.get(user)))
        if role != content.get(user, "none"):
            raise Failure(f"{user!r} has the role {role!r}")


def check_certificate(node: Node, content: Content) -> None:
    with tls_context().wrap_socket(socket.create_connection((node.address, CERTIFICATE_PORT), TIMEOUT)) as stream:
        [serial] = pki.labels(ssl.DER_cert_to_PEM_cert(stream.getpeercert(binary_form=True) or b""))
    if serial != content["serial"]:
        raise Failure(f"clients receive certificate {serial}")


def check_cas(node: Node, content: Content) -> None:
    for issuer in pki.AUTHORITIES:
        expect_client(node, CAS_PORT, issuer, 1, is_expected=issuer in content["cas"].split(","))


def check_crls(node: Node, content: Content) -> None:
    """The last revoked client and the first other one identify a CRL. Without a valid CRL, all are refused."""
    numbers = crl_numbers(content)
    for issuer in pki.AUTHORITIES:
        number = numbers.get(issuer)
        if number is None or number in pki.EXPIRED_CRL_NUMBERS:
            expect_client(node, CRLS_PORT, issuer, max(pki.CRL_NUMBERS) + 1, is_expected=False)
        else:
            expect_client(node, CRLS_PORT, issuer, number, is_expected=False)
            expect_client(node, CRLS_PORT, issuer, number + 1, is_expected=True)


CHECKS = {BANNED: check_banned, ROLES: check_roles, CERTIFICATE: check_certificate, CAS: check_cas, CRLS: check_crls}
