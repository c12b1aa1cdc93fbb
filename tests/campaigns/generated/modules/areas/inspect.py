"""`tcp-request content` on TLS, SSH, RDP, MQTT and FIX greetings, with PROXY headers."""
from ..case import CONFIG, Connection, Site
from ..dice import Dice
from .common import DEFAULTS, GLOBAL

PORT = 8082
# The types of TLS extensions.
SERVER_NAME = 0
SUPPORTED_GROUPS = 10
SIGNATURE_ALGORITHMS = 13
ALPN = 16
SESSION_TICKET = 35
SUPPORTED_VERSIONS = 43
KEY_SHARE = 51
GREASE = 0x0A0A


def draw(dice: Dice) -> Site:
    is_proxied = dice.chance(0.3)
    config = [
        *GLOBAL,
        *DEFAULTS,
        "listen raw",
        "  mode tcp",
        f"  bind 127.0.0.1:{PORT}" + (" accept-proxy" if is_proxied else ""),
        "  tcp-request inspect-delay 600ms",
        "  tcp-request content reject unless { req.len gt 0 }",
        *(dice.text(f"? tcp-request content set-var(sess.x{number}) «@inspect-fetch»") for number in (1, 2, 3)),
        *dice.optional("inspect-rule", 1, 2),
        "  log 127.0.0.1:5140 format raw local0",
        '  log-format "%ci %fi:%fp %s | x1=%[var(sess.x1)] | x2=%[var(sess.x2)] | x3=%[var(sess.x3)]"',
        "  server s1 127.0.0.1:9005",
        "  server s2 127.0.0.2:9005 weight 0",
    ]
    return Site("inspect", {CONFIG: config}, [connection(dice, is_proxied) for _ in range(3)], max_delay=0.3)


def connection(dice: Dice, is_proxied: bool) -> Connection:
    data = unescaped(dice.text("«@proxy-header»")) if is_proxied else ""
    data += client_hello(dice).decode("latin1") if dice.chance(0.6) else unescaped(dice.text("«@inspect-bytes»"))
    # A PROXY header is shorter than 60 bytes, and must arrive in one piece.
    cut = max(len(data) - 9, 60) if dice.chance(0.33) else len(data)
    return Connection(PORT, [data[:cut], data[cut:] + "\nQUIT\n"])


def unescaped(text: str) -> str:
    return text.encode().decode("unicode_escape")


def vector(data: bytes, length_size: int) -> bytes:
    """Prefixes the data with its length (RFC 8446, section 3.4)."""
    return len(data).to_bytes(length_size) + data


def client_hello(dice: Dice) -> bytes:
    version = bytes([3, dice.choice([1, 3, 3, 3])])
    random = bytes(32)
    session = vector(b"s" * dice.choice([0, 32]), 1)
    cipher_suites = vector(bytes.fromhex("1301 c02b c02f"), 2)
    no_compression = vector(b"\0", 1)
    body = version + random + session + cipher_suites + no_compression
    if drawn := extensions(dice):
        body += vector(b"".join(kind.to_bytes(2) + vector(data, 2) for kind, data in drawn), 2)

    record_header = bytes([22, 3, dice.choice([1, 1, 3])])
    return record_header + vector(b"\1" + vector(body, 3), 2)


def extensions(dice: Dice) -> list[tuple[int, bytes]]:
    available = [
        (GREASE, b""),
        (SUPPORTED_GROUPS, vector(bytes.fromhex("001d 0017"), 2)),
        (SIGNATURE_ALGORITHMS, vector(bytes.fromhex("0403 0804"), 2)),
        (SUPPORTED_VERSIONS, vector(bytes.fromhex("0304 0303"), 1)),
        (SESSION_TICKET, bytes(dice.choice([0, 100]))),
        (KEY_SHARE, vector(bytes.fromhex("11ec") + vector(bytes(dice.choice([32, 1216])), 2), 2)),
    ]
    chosen = dice.sample(available, dice.randint(0, len(available)))
    if name := dice.choice([b"site.test", b"Site.Test", b"a.b.example.com", b"xn--caf-dma.test", b""]):
        chosen.append((SERVER_NAME, vector(b"\0" + vector(name, 2), 2)))
    if protocols := dice.choice([[b"h2", b"http/1.1"], [b"http/1.1"], [b"acme-tls/1"], []]):
        chosen.append((ALPN, vector(b"".join(vector(protocol, 1) for protocol in protocols), 2)))
    dice.shuffle(chosen)
    return chosen
