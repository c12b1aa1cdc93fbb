"""Brings what was observed into the form in which it is compared."""
import zlib
from collections.abc import Iterable

# The names and values of facts, in the order of their observation. A name can occur several times.
Observations = list[tuple[str, str]]

MAX_VERBATIM_SIZE = 300
# These headers describe a connection or the framing on it.
UNCOMPARED_HEADERS = ("connection", "keep-alive", "transfer-encoding")


def brief(data: bytes) -> str:
    """Returns short data as it is, and the start, size and checksum of long data."""
    if len(data) <= MAX_VERBATIM_SIZE:
        return data.decode("latin1")
    return f"{data[:20].decode('latin1')}... {len(data)} bytes, {zlib.crc32(data):08x}"


def of_headers(headers: Iterable[tuple[str, str]], kind: str = "header") -> Observations:
    return [
        (f"{kind} {name.lower()}", brief(value.strip(" \t").encode("latin1")))
        for name, value in headers
        if name.lower() not in UNCOMPARED_HEADERS
    ]


def escaped(text: str) -> str:
    """Returns the text on one line, in ASCII."""
    return text.encode("unicode_escape").decode()
