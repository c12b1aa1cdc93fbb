"""Encodes the parts of certificates and CRLs (RFC 5280), including those that a library would refuse to write."""
import base64
import ipaddress

TRUE = b"\x01\x01\xff"
NULL = b"\x05\x00"
ATTRIBUTES = {"CN": "2.5.4.3", "O": "2.5.4.10", "E": "1.2.840.113549.1.9.1"}
TEXT_NAME_TAGS = {"email": 0x81, "DNS": 0x82, "URI": 0x86}
OTHER_NAMES = {"UPN": "1.3.6.1.4.1.311.20.2.3", "mailbox": "1.3.6.1.5.5.7.8.9"}


def tagged(tag: int, *parts: bytes) -> bytes:
    content = b"".join(parts)
    if len(content) < 0x80:
        return bytes([tag, len(content)]) + content
    length = len(content).to_bytes(2).lstrip(b"\0")
    return bytes([tag, 0x80 | len(length)]) + length + content


def sequence(*parts: bytes) -> bytes:
    return tagged(0x30, *parts)


def integer(value: int, tag: int = 0x02) -> bytes:
    return tagged(tag, value.to_bytes(value.bit_length() // 8 + 1, signed=True))


def octets(content: bytes) -> bytes:
    return tagged(0x04, content)


def bit_string(content: bytes) -> bytes:
    return tagged(0x03, b"\0", content)


def flags(positions: list[int], tag: int = 0x03) -> bytes:
    """Encodes a bit string with up to eight named bits."""
    if not positions:
        return tagged(tag, b"\0")
    return tagged(tag, bytes([7 - max(positions), sum(0x80 >> position for position in set(positions))]))


def oid(text: str) -> bytes:
    first, second, *others = map(int, text.split("."))
    content = b""
    for number in (40 * first + second, *others):
        digits = [number & 0x7F]
        while number := number >> 7:
            digits.insert(0, 0x80 | number & 0x7F)
        content += bytes(digits)
    return tagged(0x06, content)


def time(year: int) -> bytes:
    if year < 2050:
        return tagged(0x17, f"{year % 100:02}0102030405Z".encode())
    return tagged(0x18, f"{year}1231235959Z".encode())


def name(text: str) -> bytes:
    """Encodes a distinguished name such as `/O=Test/CN=Root`."""
    parts = []
    for attribute in filter(None, text.split("/")):
        kind, value = attribute.split("=")
        string = tagged(0x16 if kind == "E" else 0x0C, value.encode())
        parts.append(tagged(0x31, sequence(oid(ATTRIBUTES[kind]), string)))
    return sequence(*parts)


def general_name(text: str) -> bytes:
    """Encodes a name such as `DNS:site.test`, or a network such as `IP:192.0.2.0/24`."""
    kind, value = text.split(":", 1)
    if kind in TEXT_NAME_TAGS:
        return tagged(TEXT_NAME_TAGS[kind], value.encode())
    if kind in OTHER_NAMES:
        return tagged(0xA0, oid(OTHER_NAMES[kind]), tagged(0xA0, tagged(0x0C, value.encode())))
    if kind == "directory":
        return tagged(0xA4, name(value))
    network = ipaddress.ip_network(value)
    return tagged(0x87, network.network_address.packed, network.netmask.packed if "/" in value else b"")


def extension(identifier: str, value: bytes, is_critical: bool = False) -> bytes:
    return sequence(oid(identifier), TRUE if is_critical else b"", octets(value))


def pem(label: str, content: bytes) -> str:
    return f"-----BEGIN {label}-----\n{base64.encodebytes(content).decode()}-----END {label}-----\n"
