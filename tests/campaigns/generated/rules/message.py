"""The messages of an exchange, and the parts of them that are compared."""
import contextlib
import re
import zlib

from lab.messages import Message

from .case import Exchange

# The stand-in for the body of the statistics page or the metrics.
OWN_PAGE = "a page of the program's own"


def filler(size: int) -> bytes:
    return (b"id=alpha&q=text+" * (size // 16 + 1))[:size]


def server_name(exchange: Exchange) -> str:
    return exchange.host.partition(":")[0].lower()


def request_of(exchange: Exchange) -> Message:
    version = exchange.client.version
    request = Message(f"{exchange.method} {exchange.target} HTTP/{version}", (("Host", exchange.host), *exchange.headers))
    if exchange.method in ("POST", "PUT"):
        request.body = filler(exchange.upload)
        if not exchange.chunked or version == "1.0":
            request.framing = "length"
        elif version == "1.1":
            request.framing = "chunked"
    return request


def checked(message: Message) -> Message:
    """Returns a received message, unless it lacks its last chunk or frame. A short body is compared as it is."""
    if not message.is_complete and (message.header("transfer-encoding") or "HTTP/1." not in message.line):
        raise ConnectionResetError
    return message


def facts_of(message: Message) -> dict[str, str]:
    """Returns the first line, the values of each header, and a digest of the decoded body."""
    body = message.body
    if body and message.header("content-encoding"):
        with contextlib.suppress(zlib.error):
            body = zlib.decompress(body, zlib.MAX_WBITS | 32)  # gzip or zlib
    if re.search(rb"Statistics Report|^# (HELP|pxname)", body[:2000]):
        return {"line": message.line, "body": OWN_PAGE}

    facts = {"line": message.line}
    for name, value in message.headers:
        name = name.lower()
        facts[name] = facts.get(name, "") + ("[N]" if name == "age" else f"[{value}]")
    facts["body"] = f"{len(body)} {zlib.crc32(body):x} {body[:70]!r}"
    return facts
