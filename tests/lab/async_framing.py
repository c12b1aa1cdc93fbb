"""The framing of HTTP/1, WebSocket and gRPC on asyncio's streams, for clients and servers."""
import asyncio
import base64
import hashlib
from dataclasses import dataclass

WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"  # RFC 6455, section 1.3
WEBSOCKET_MASK = b"\x01\x02\x03\x04"

Fields = dict[str, str]


@dataclass(frozen=True)
class Head:
    first_line: list[str]
    fields: Fields


def encode_head(first_line: str, fields: Fields) -> bytes:
    return "".join([f"{first_line}\r\n", *(f"{name}: {value}\r\n" for name, value in fields.items()), "\r\n"]).encode()


async def read_head(reader: asyncio.StreamReader) -> Head:
    first_line, *lines = (await reader.readuntil(b"\r\n\r\n")).decode("latin-1").rstrip().split("\r\n")
    pairs = (line.partition(":") for line in lines)
    return Head(first_line.split(" ", 2), {name.lower(): value.strip() for name, _, value in pairs})


async def read_body(reader: asyncio.StreamReader, fields: Fields) -> bytes:
    if fields.get("transfer-encoding") != "chunked":
        return await reader.readexactly(int(fields.get("content-length", 0)))
    body = b""
    while size := int(await reader.readuntil(b"\r\n"), 16):
        body += (await reader.readexactly(size + 2))[:-2]
    await reader.readuntil(b"\r\n")
    return body


def websocket_accept(key: str) -> str:
    return base64.b64encode(hashlib.sha1((key + WEBSOCKET_GUID).encode()).digest()).decode()


def apply_mask(payload: bytes, mask: bytes) -> bytes:
    key = (mask * (len(payload) // 4 + 1))[:len(payload)]
    return (int.from_bytes(payload) ^ int.from_bytes(key)).to_bytes(len(payload))


def websocket_frame(payload: bytes, mask: bytes = b"") -> bytes:
    """Encodes a text message of less than 64 KiB."""
    mask_bit = 0x80 if mask else 0
    length = bytes([mask_bit | len(payload)]) if len(payload) < 126 else bytes([mask_bit | 126]) + len(payload).to_bytes(2)
    return b"\x81" + length + mask + apply_mask(payload, mask)


async def read_websocket_frame(reader: asyncio.StreamReader) -> bytes:
    kind, length = await reader.readexactly(2)
    if kind != 0x81:
        raise ConnectionAbortedError("not a text message")
    size = int.from_bytes(await reader.readexactly(2)) if length & 0x7F == 126 else length & 0x7F
    mask = await reader.readexactly(4) if length & 0x80 else b""
    return apply_mask(await reader.readexactly(size), mask)


def grpc_message(payload: bytes) -> bytes:
    return b"\0" + len(payload).to_bytes(4) + payload
