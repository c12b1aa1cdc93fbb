"""Converts between the model's contents and the bytes of files."""

import codecs

import pki
from lab.certificates import public_blocks
from model import Content

BANNED = "lists/banned"
ROLES = "maps/roles"
CERTIFICATE = "certs/site.pem"
CAS = "certs/cas.pem"
CRLS = "certs/crls.pem"
LISTS = (BANNED, ROLES)

# The key outside ASCII. lb matches bytes, as HAProxy does, so its spelling in Latin-1 is another key.
ZOE = "zoë"
ZOE_IN_LATIN_1 = ZOE.encode("latin-1").decode(errors="surrogateescape")


def raw(text: str) -> bytes:
    """Encodes as UTF-8, and restores the bytes that `decode` has found not to be UTF-8."""
    return text.encode(errors="surrogateescape")


def recoded(text: str, codec: str) -> bytes:
    return text.replace(ZOE_IN_LATIN_1, ZOE).encode(codec)


# The ways in which editors save a list.
ENCODINGS = {
    "utf-8": raw,
    "utf-8-bom": lambda text: codecs.BOM_UTF8 + recoded(text, "utf-8"),
    "utf-16-le-bom": lambda text: codecs.BOM_UTF16_LE + recoded(text.replace("\n", "\r\n"), "utf-16-le"),
    "utf-16-be-bom": lambda text: codecs.BOM_UTF16_BE + recoded(text, "utf-16-be"),
    "latin-1": lambda text: recoded("# Geändert\n" + text, "latin-1"),
    "crlf": lambda text: raw(text.replace("\n", "\r\n")),
    "cr": lambda text: raw(text.replace("\n", "\r")),
    "no-final-newline": lambda text: raw(text.removesuffix("\n")),
}


def decode(data: bytes) -> str:
    """Decodes a list in UTF-8 or UTF-16."""
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return data.decode("utf-16", errors="replace")
    return data.decode("utf-8-sig", errors="surrogateescape")


def render(name: str, content: Content, encoding: str = "utf-8") -> bytes:
    if name == CERTIFICATE:
        return raw(pki.site(int(content["serial"])))
    if name == CAS:
        return raw("".join(public_blocks(pki.authority(label))[0] for label in content["cas"].split(",")))
    if name == CRLS:
        labels = [label.partition("=") for label in content["crls"].split(",")]
        return raw("".join(pki.crl(issuer, int(number)) for issuer, _, number in labels))
    return ENCODINGS[encoding]("".join(f"{key} {value}".strip() + "\n" for key, value in content.items()))


def parse(name: str, data: bytes) -> Content:
    """Parses a file. A key's first line counts."""
    text = decode(data)
    if name == CERTIFICATE:
        return {"serial": ",".join(pki.labels(text))}
    if name == CAS:
        return {"cas": ",".join(pki.labels(text))}
    if name == CRLS:
        return {"crls": ",".join(sorted(pki.labels(text), key=lambda label: label.partition("=")))}
    content: Content = {}
    for line in text.splitlines():
        key, _, value = line.partition(" ")
        if key and not key.startswith("#"):
            content.setdefault(key, value)
    return content
