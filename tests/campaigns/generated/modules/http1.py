"""HTTP/1 messages with trailers, and with any framing of the body."""
from dataclasses import dataclass, field
from typing import BinaryIO

from rules.message import Message, read_line

from .case import Content, Headers

CHUNK_SIZE = 4000


@dataclass
class Body:
    data: bytes = b""
    trailers: Headers = field(default_factory=list)
    is_complete: bool = True


def encode_fields(fields: Headers, newline: str = "\r\n") -> bytes:
    lines = [f"{name}: {value}" for name, value in fields]
    return newline.join([*lines, "", ""] if lines else ["", ""]).encode("latin1")


def encode(line: str, content: Content, head_only: bool = False) -> bytes:
    headers = list(content.headers)
    body = content.body()
    if content.framing == "length":
        headers.append(("Content-Length", str(len(body))))
    elif content.framing == "chunked":
        headers.append(("Transfer-Encoding", "chunked"))
        chunks = [body[start:start + CHUNK_SIZE] for start in range(0, len(body), CHUNK_SIZE)]
        body = b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks)
        body += b"0\r\n" + encode_fields(content.trailers)

    head = f"{line}\r\n".encode("latin1") + encode_fields(headers)
    return head if head_only else head + body


def read_body(stream: BinaryIO, head: Message) -> Body:
    if head.header("transfer-encoding"):
        return read_chunks(stream)
    if length := head.header("content-length"):
        data = stream.read(int(length))
        return Body(data, is_complete=len(data) == int(length))
    return Body(stream.read() if head.line.startswith("HTTP/") else b"")


def read_chunks(stream: BinaryIO) -> Body:
    body = Body()
    while (line := read_line(stream)) and (size := int(line, 16)):
        body.data += stream.read(size)
        stream.readline()
    body.is_complete = bool(line)

    while trailer := read_line(stream):
        name, _, value = trailer.partition(":")
        body.trailers.append((name, value))
    return body
