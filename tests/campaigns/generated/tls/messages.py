"""Extracts facts from the handshake messages that a peer receives (RFC 5246 and RFC 8446)."""
import io
import re
from enum import IntEnum


class Message(IntEnum):
    CLIENT_HELLO = 1
    SERVER_HELLO = 2
    NEW_SESSION_TICKET = 4
    CERTIFICATE = 11
    SERVER_KEY_EXCHANGE = 12
    CERTIFICATE_REQUEST = 13
    CERTIFICATE_VERIFY = 15


class Extension(IntEnum):
    SERVER_NAME = 0
    ALPN = 16
    SESSION_TICKET = 35
    EARLY_DATA = 42
    CERTIFICATE_AUTHORITIES = 47
    KEY_SHARE = 51


NAMED_CURVE = 3
VERSION_AND_RANDOM_SIZE = 34


class Reader(io.BytesIO):
    def number(self, size: int) -> int:
        return int.from_bytes(self.read(size))

    def vector(self, length_size: int) -> bytes:
        return self.read(self.number(length_size))

    def extensions(self) -> dict[int, bytes]:
        reader = Reader(self.vector(2))
        found = {}
        while kind := reader.read(2):
            found[int.from_bytes(kind)] = reader.vector(2)
        return found


def facts_of(message: bytes, version: str) -> dict[str, object]:
    """Returns the facts of a message with its header. `version` is a name in `ssl.TLSVersion`."""
    body = Reader(message[4:])
    match message[0]:
        case Message.CLIENT_HELLO:
            return client_hello(body)
        case Message.SERVER_HELLO:
            return server_hello(body)
        case Message.CERTIFICATE:
            return certificates(body, version)
        case Message.SERVER_KEY_EXCHANGE:
            return key_exchange(body, version)
        case Message.CERTIFICATE_REQUEST:
            return certificate_request(body, version)
        case Message.CERTIFICATE_VERIFY if version != "TLSv1_1":
            return {"signature": body.read(2).hex()}
        case Message.NEW_SESSION_TICKET:
            return ticket(body, version)
    return {}


def client_hello(body: Reader) -> dict[str, object]:
    body.read(VERSION_AND_RANDOM_SIZE)
    body.vector(1)  # The session ID.
    body.vector(2)  # The ciphers, whose default depends on the library's version.
    body.vector(1)  # The compression methods.
    extensions = body.extensions()
    return {
        "sni": extensions.get(Extension.SERVER_NAME, b"")[5:].decode(),
        "offered-alpn": words(extensions.get(Extension.ALPN, b"")),
        "accepts-tickets": Extension.SESSION_TICKET in extensions,
    }


def server_hello(body: Reader) -> dict[str, object]:
    body.read(VERSION_AND_RANDOM_SIZE)
    body.vector(1)  # The session ID.
    cipher = body.read(2).hex()
    body.read(1)  # The compression method.
    return {"cipher": cipher, "group": body.extensions().get(Extension.KEY_SHARE, b"")[:2].hex()}


def certificates(body: Reader, version: str) -> dict[str, object]:
    if version == "TLSv1_3":
        body.vector(1)  # The request's context.
    entries = Reader(body.vector(3))
    chain = []
    while der := entries.vector(3):
        chain.append(der.hex().upper())
        if version == "TLSv1_3":
            entries.extensions()
    return {"certificate": "".join(chain[:1]), "chain": "".join(chain[1:])}


def key_exchange(body: Reader, version: str) -> dict[str, object]:
    if body.getvalue()[0] != NAMED_CURVE:
        return {"group": f"DH {8 * len(body.vector(2))}"}
    group = body.read(3)[1:].hex()
    body.vector(1)  # The public key.
    return {"group": group, "signature": body.read(2).hex() if version == "TLSv1_2" else ""}


def certificate_request(body: Reader, version: str) -> dict[str, object]:
    body.vector(1)  # The context, or the certificate types.
    if version == "TLSv1_3":
        names = body.extensions().get(Extension.CERTIFICATE_AUTHORITIES, b"")
    else:
        names = body.read()
    return {"requested-cas": b",".join(sorted(re.findall(rb"Root|Middle|Other", names))).decode()}


def ticket(body: Reader, version: str) -> dict[str, object]:
    # The lifetime of a resumed session counts down.
    facts = {"ticket-lifetime": round(body.number(4), -2)}
    if version == "TLSv1_3":
        body.read(4)  # The offset of the ticket's age.
        body.vector(1)  # The nonce.
        body.vector(2)  # The ticket.
        facts["early-data"] = Extension.EARLY_DATA in body.extensions()
    return facts


def words(data: bytes) -> str:
    return b",".join(re.findall(rb"[!-~]+", data)).decode()
