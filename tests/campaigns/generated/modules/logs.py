"""Turns syslog messages into facts, without their times, ports and process IDs."""
import io
import re
import socket

from .values import Observations

# The times of relayed messages are in 2003, or at 22:14:15. They are compared.
MASKS = [
    (r"(?!2003)\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d", "TIME"),
    (r"(?<=TIME\.)\d{6}", "MICROS"),
    (r"[A-Z][a-z]{2} [ \d]\d (?!22:14:15)\d\d:\d\d:\d\d", "DATE"),
    (r"\d\d/\w{3}/\d{4}:[\d:.]+", "DATE"),
    (r"(127\.0\.0\.\d+):6\d{4}", r"\1:PORT"),
    (r"(?<= )-?\d+(/[-+]?\d+){2,4}(?= )", "N/N"),
    # The client's port and the timers of `option httplog clf`.
    (r'(?<="" "" )\d+ \d+( "fe" \S+ \S+)( \S+){5}', r"N\1 N"),
]
CBOR_BREAK = 0xFF


def facts(messages: dict[str, list[bytes]], pids: list[int]) -> Observations:
    """Returns a fact for each message, and for each of its parts of the form ` | x1=VALUE`."""
    found = []
    for server, lines in messages.items():
        for number, line in enumerate(lines, 1):
            text, *parts = re.split(r" \| (?=x\d=)", masked(line.decode("latin1"), pids))
            found.append((f"{server} line {number}", text))
            for part in parts:
                label, _, value = part.partition("=")
                found.append((f"{server} value {label}", value.removesuffix("\n")))
    return found


def masked(text: str, pids: list[int]) -> str:
    size = len(text)
    for pid in pids:
        text = re.sub(rf"(?<=[ \[]){pid}(?=[ \]])", "PID", text)
    text = re.sub(rf"\b{re.escape(socket.gethostname())}\b", "HOST", text)
    for pattern, replacement in MASKS:
        text = re.sub(pattern, replacement, text)
    text = re.sub(r"\bBF(?:[0-9A-F]{2})+FF\b", decoded_cbor, text)
    # The digits of the process ID move the point at which a long message is truncated, but not its total size.
    return re.sub(r"y{20,}", f"LONG({size} bytes in all)", text)


def decoded_cbor(digits: re.Match[str]) -> str:
    """Decodes a map, because RFC 8949 allows several encodings of a string. Invalid data stays as it is."""
    stream = io.BytesIO(bytes.fromhex(digits[0]))
    try:
        value = read_cbor(stream)
    except (IndexError, ValueError):
        return digits[0]
    return digits[0] if stream.read() else f"CBOR{value}"


def read_cbor(stream: io.BytesIO) -> str:
    major, argument = divmod(stream.read(1)[0], 32)
    if argument == 31:
        items = []
        while stream.read(1)[0] != CBOR_BREAK:
            stream.seek(-1, io.SEEK_CUR)
            items.append(read_cbor(stream))
        if major in (2, 3):
            return f"{major}:" + "".join(item.removeprefix(f"{major}:") for item in items)
        return f"{major}:{items}"

    if argument >= 24:
        argument = int.from_bytes(stream.read(1 << (argument - 24)))
    if major in (2, 3):
        return f"{major}:{stream.read(argument).decode('latin1')}"
    if major in (4, 5):
        count = argument * 2 if major == 5 else argument
        return f"{major}:{[read_cbor(stream) for _ in range(count)]}"
    return f"{major}:{argument}"
