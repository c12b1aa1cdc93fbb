"""Encodes the extensions that the traits of a certificate or CRL describe."""
from . import der

BASIC_CONSTRAINTS = "2.5.29.19"
KEY_USAGE = "2.5.29.15"
PURPOSE = "2.5.29.37"
ALTERNATIVE_NAMES = "2.5.29.17"
NAME_CONSTRAINTS = "2.5.29.30"
SUBJECT_KEY_ID = "2.5.29.14"
AUTHORITY_KEY_ID = "2.5.29.35"
DISTRIBUTION_POINTS = "2.5.29.31"
ISSUING_DISTRIBUTION_POINT = "2.5.29.28"
POLICIES = "2.5.29.32"
REASON = "2.5.29.21"
PRIVATE = "1.3.6.1.4.1.32473.1"

USAGES = {"sign": 0, "encipher": 2, "agree": 4, "certificates": 5, "crls": 6}
PURPOSES = {
    "server": "1.3.6.1.5.5.7.3.1",
    "client": "1.3.6.1.5.5.7.3.2",
    "email": "1.3.6.1.5.5.7.3.4",
    "any": "2.5.29.37.0",
    "gated": "2.16.840.1.113730.4.1",
}
BASIC = {
    "ca": der.extension(BASIC_CONSTRAINTS, der.sequence(der.TRUE), is_critical=True),
    "uncritical-ca": der.extension(BASIC_CONSTRAINTS, der.sequence(der.TRUE)),
    "end-entity": der.extension(BASIC_CONSTRAINTS, der.sequence()),
    "end-entity-with-length": der.extension(BASIC_CONSTRAINTS, der.sequence(der.integer(1))),
    "missing": b"",
} | {
    f"length={length}": der.extension(BASIC_CONSTRAINTS, der.sequence(der.TRUE, der.integer(length)), is_critical=True)
    for length in (-1, 0, 1, 2)
}


def policy(identifier: str) -> bytes:
    return der.extension(POLICIES, der.sequence(der.sequence(der.oid(identifier))), is_critical=True)


def netscape_type(position: int) -> bytes:
    return der.extension("2.16.840.1.113730.1.1", der.flags([position]))


def address_block(prefix: bytes) -> bytes:
    """Encodes a delegated IPv4 network (RFC 3779)."""
    family = der.sequence(der.octets(b"\0\1"), der.sequence(der.bit_string(prefix)))
    return der.extension("1.3.6.1.5.5.7.1.7", der.sequence(family))


UNKNOWN = {
    "unknown": der.extension(PRIVATE, der.NULL),
    "unknown-critical": der.extension(PRIVATE, der.NULL, is_critical=True),
    "unknown-twice": 2 * der.extension(f"{PRIVATE}.2", der.NULL),
}
OF_CERTIFICATES = UNKNOWN | {
    "policy": policy(PRIVATE),
    "other-policy": policy(f"{PRIVATE}.2"),
    "any-policy": policy(f"{POLICIES}.0"),
    "malformed-policy": der.extension(POLICIES, der.NULL),
    "policy-required": der.extension("2.5.29.36", der.sequence(der.integer(0, 0x80)), is_critical=True),
    "policy-mapping": der.extension("2.5.29.33", der.sequence(der.sequence(2 * der.oid(PRIVATE))), is_critical=True),
    "no-any-policy": der.extension("2.5.29.54", der.integer(0), is_critical=True),
    "netscape-client": netscape_type(0),
    "netscape-server": netscape_type(1),
    "netscape-ca": netscape_type(5),
    "proxy": der.extension("1.3.6.1.5.5.7.1.14", der.sequence(der.sequence(der.oid("1.3.6.1.5.5.7.21.1")))),
    "poison": der.extension("1.3.6.1.4.1.11129.2.4.3", der.NULL, is_critical=True),
    "must-staple": der.extension("1.3.6.1.5.5.7.1.24", der.sequence(der.integer(5))),
    "no-ocsp-check": der.extension("1.3.6.1.5.5.7.48.1.5", der.NULL, is_critical=True),
    "issuer-name": der.extension("2.5.29.18", der.sequence(der.general_name("URI:http://crl.test/1"))),
    "no-names": der.extension(ALTERNATIVE_NAMES, der.sequence()),
    "malformed-names": der.extension(ALTERNATIVE_NAMES, der.NULL),
    "no-constraints": der.extension(NAME_CONSTRAINTS, der.sequence()),
    "no-purposes": der.extension(PURPOSE, der.sequence()),
    "no-usages": der.extension(KEY_USAGE, der.flags([])),
    "network": address_block(bytes([192, 0, 2])),
    "other-network": address_block(bytes([198, 51, 100])),
}
OF_CRLS = UNKNOWN | {
    "number": der.extension("2.5.29.20", der.integer(2)),
    "malformed-number": der.extension("2.5.29.20", der.NULL),
    "delta": der.extension("2.5.29.27", der.integer(1), is_critical=True),
}
OF_CRL_ENTRIES = UNKNOWN | {
    "compromised": der.extension(REASON, der.integer(1, 0x0A)),
    "on-hold": der.extension(REASON, der.integer(6, 0x0A)),
    "removed": der.extension(REASON, der.integer(8, 0x0A)),
    "other-issuer": der.extension("2.5.29.29", der.sequence(der.general_name("directory:/CN=x")), is_critical=True),
}
# The fields of an issuing distribution point after its name.
SCOPES = {
    "users": der.tagged(0x81, b"\xff"),
    "authorities": der.tagged(0x82, b"\xff"),
    "some-reasons": der.flags([1], 0x83),
    "indirect": der.tagged(0x84, b"\xff"),
    "attributes": der.tagged(0x85, b"\xff"),
}


def alternative_names(names: list[str]) -> bytes:
    return der.extension(ALTERNATIVE_NAMES, der.sequence(*map(der.general_name, names))) if names else b""


def name_constraints(permitted: list[str], excluded: list[str]) -> bytes:
    trees = b""
    for tag, names in ((0xA0, permitted), (0xA1, excluded)):
        if names:
            trees += der.tagged(tag, *(der.sequence(der.general_name(name)) for name in names))
    return der.extension(NAME_CONSTRAINTS, der.sequence(trees), is_critical=True) if trees else b""


def key_usage(usages: list[str]) -> bytes:
    return der.extension(KEY_USAGE, der.flags([USAGES[usage] for usage in usages]), is_critical=True) if usages else b""


def purposes(names: list[str]) -> bytes:
    return der.extension(PURPOSE, der.sequence(*(der.oid(PURPOSES[name]) for name in names))) if names else b""


def point_name(names: list[str]) -> bytes:
    return der.tagged(0xA0, der.tagged(0xA0, *map(der.general_name, names))) if names else b""


def distribution_points(names: list[str]) -> bytes:
    return der.extension(DISTRIBUTION_POINTS, der.sequence(der.sequence(point_name(names)))) if names else b""


def issuing_distribution_point(names: list[str], scopes: list[str]) -> bytes:
    fields = point_name(names) + b"".join(field for scope, field in SCOPES.items() if scope in scopes)
    return der.extension(ISSUING_DISTRIBUTION_POINT, der.sequence(fields), is_critical=True) if fields else b""
