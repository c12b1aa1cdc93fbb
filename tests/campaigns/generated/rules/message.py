"""HTTP messages, their HTTP/1 encoding, and the parts of them that are compared."""
import contextlib
import re
import zlib
from dataclasses import dataclass
from typing import BinaryIO

from .case import Headers

# The stand-in for the body of the statistics page or the metrics.
OWN_PAGE = "a page of the program's own"


@dataclass
class Message:
    line: str
    headers: Headers
    body: bytes | None = b""

    @property
    def status(self) -> str:
        return self.line[9:12]

    def header(self, name: str) -> str | None:
        values = [value for other, value in self.headers if other.lower() == name]
        return ", ".join(values) if values else None

    def encode(self, chunked: bool, head_only: bool = False) -> bytes:
        """Returns the message in HTTP/1, with a framing header unless the body is `None`."""
        lines = [self.line, *map(": ".join, self.headers)]
        body = self.body
        if body is None:
            body = b""
        elif chunked:
            lines.append("Transfer-Encoding: chunked")
            chunk = b"%x\r\n%s\r\n" % (len(body), body) if body else b""
            body = chunk + b"0\r\n\r\n"
        else:
            lines.append(f"Content-Length: {len(body)}")

        head = "\r\n".join([*lines, "", ""]).encode("latin1")
        return head if head_only else head + body

    def facts(self) -> dict[str, str]:
        """Returns the first line, the values of each header, and a digest of the decoded body."""
        body = self.body
        if body and self.header("content-encoding"):
            with contextlib.suppress(zlib.error):
                body = zlib.decompress(body, zlib.MAX_WBITS | 32)  # gzip or zlib
        if re.search(rb"Statistics Report|^# (HELP|pxname)", body[:2000]):
            return {"line": self.line, "body": OWN_PAGE}

        facts = {"line": self.line}
        for name, value in self.headers:
            name = name.lower()
            facts[name] = facts.get(name, "") + ("[N]" if name == "age" else f"[{value}]")
        facts["body"] = f"{len(body)} {zlib.crc32(body):x} {body[:70]!r}"
        return facts


def filler(size: int) -> bytes:
    return (b"id=alpha&q=text+" * (size // 16 + 1))[:size]


def read_message(stream: BinaryIO, head_only: bool = False) -> Message:
    first_line = read_line(stream)
    if not first_line:
        raise EOFError

    headers = []
    while line := read_line(stream):
        name, _, value = line.partition(":")
        headers.append((name, value.removeprefix(" ")))

    message = Message(first_line, tuple(headers))
    if not head_only and not re.match(r"HTTP/... (1..|204|304)", first_line):
        message.body = read_body(stream, message)
    return message


def read_line(stream: BinaryIO) -> str:
    return stream.readline().decode("latin1").rstrip("\r\n")


def read_body(stream: BinaryIO, head: Message) -> bytes:
    if head.header("transfer-encoding"):
        body = b""
        while size := int(stream.readline(), 16):
            body += stream.read(size)
            stream.readline()
        stream.readline()
        return body
    if length := head.header("content-length"):
        return stream.read(int(length))
    return stream.read() if head.line.startswith("HTTP/") else b""
