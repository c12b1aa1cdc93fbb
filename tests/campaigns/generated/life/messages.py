"""Sends messages at the pace of a scenario, and verifies every byte that arrives."""
import asyncio
import itertools
import random
import zlib
from collections.abc import Iterator

from .clock import TICK
from .http1 import Head, Http1
from .http2 import Stream
from .scenario import Scenario, action
from .script import ROLES, STEP, Script

Channel = Http1 | Stream

TEXT = random.Random(0).randbytes(460_000).hex().encode()
DEFAULT_SIZES = {"upload": 0, "download": 2000}
# A slow receiver pauses for a tick after this many bytes.
SLOW_BYTES = 65536
# With `bursts`, a receiver pauses after this many bytes, for long enough that its socket fills up.
BURST_BYTES = 300_000
BURST_PAUSE = 1.5


def content(scenario: Scenario, role: str, direction: str) -> bytes:
    size = int(scenario[direction]) if role == "main" and direction in scenario else DEFAULT_SIZES[direction]
    start = 100 * ROLES.index(role) + len(direction)
    return TEXT[start:start + size]


async def send(script: Script, channel: Channel, head: Head, body: bytes, role: str) -> None:
    """Sends a message, with one phase in the middle of its head and one in the middle of its body."""
    is_request = ":path" in head
    head_phase = "request" if is_request else "response"
    if script.actors_in(head_phase, role):
        await script.wait_while_stalled(channel.pipe, "write")
        await channel.begin_head(head)
        await script.enter(head_phase)
    await script.wait_while_stalled(channel.pipe, "write")
    await channel.send_head(head)
    if not body:
        return

    if "expect" in head:
        await asyncio.sleep(STEP / 2)
    half = len(body) // 2
    sizes = piece_sizes(script.scenario)
    await send_pieces(script, channel, body[:half], sizes, is_last=False)
    await script.enter("upload" if is_request else "download", role)
    await send_pieces(script, channel, body[half:], sizes, is_last=True)


async def send_pieces(script: Script, channel: Channel, data: bytes, sizes: Iterator[int], is_last: bool) -> None:
    end = 0
    while end < len(data):
        if "drip" in script.scenario:
            await asyncio.sleep(TICK)
        await script.wait_while_stalled(channel.pipe, "write")
        start = end
        end += next(sizes)
        await channel.send_data(data[start:end], is_last and end >= len(data))


def piece_sizes(scenario: Scenario) -> Iterator[int]:
    """With `drip`, pieces are alternately too large for a proxy's buffer and too small for splicing."""
    if "drip" not in scenario:
        yield from itertools.repeat(65536)
    dice = random.Random(scenario["drip"])
    while True:
        yield dice.randrange(21_000, 24_000 if "bursts" in scenario else 200_000)
        yield dice.randrange(3000, 4000)


async def receive(script: Script, channel: Channel, head: Head, expected: bytes | None, place: str) -> None:
    """Reads a body. `expected` is None for the proxy's own pages."""
    script.record("outcome", place, "body", "none")
    script.record("outcome", place, "complete", "no")
    receiver = "client" if ":status" in head else "server"
    gzip = zlib.decompressobj(wbits=31) if "content-encoding" in head else None

    size = 0
    async for encoded in channel.read_body(head):
        piece = gzip.decompress(encoded) if gzip else encoded
        if expected is not None and not expected.startswith(piece, size):
            script.record("invariant", place, "wrong-bytes", "yes")
        pause = reading_pause(script.scenario, receiver, size, size + len(piece))
        size += len(piece)
        script.record("outcome", place, "body", extent(size, expected))
        if pause:
            await asyncio.sleep(pause)
        await script.wait_while_stalled(channel.pipe, "read")

    script.record("outcome", place, "complete", "yes")
    if expected and size < len(expected) and (receiver == "server" or not hides_truncation(script.scenario)):
        script.record("invariant", place, "cut-looks-complete", "yes")


def reading_pause(scenario: Scenario, receiver: str, start: int, end: int) -> float:
    """Returns how long a receiver pauses after reading the bytes from `start` to `end`."""
    if "bursts" in scenario:
        return BURST_PAUSE * (end // BURST_BYTES - start // BURST_BYTES)
    if scenario.get("slow") == receiver:
        return TICK * (end // SLOW_BYTES - start // SLOW_BYTES)
    return 0


def extent(size: int, expected: bytes | None) -> str:
    if expected is None:
        return f"page-{size}"
    return "all" if size == len(expected) else "part"


def hides_truncation(scenario: Scenario) -> bool:
    """Returns whether the server may end a close-delimited response early, in a way that no proxy can detect."""
    return scenario.get("framing") == "eof" and action(scenario, "server") not in ("reset", "stall")
