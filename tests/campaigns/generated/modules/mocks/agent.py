"""An SPOE agent. HAProxy's SPOE.txt describes the protocol."""
import io
import ipaddress
import socket

from ..case import Exchange
from ..values import Observations, brief
from .stage import Stage

HAPROXY_HELLO = 1
NOTIFY = 3
AGENT_HELLO = 101
AGENT_DISCONNECT = 102
ACK = 103
FIN = (1).to_bytes(4)
SET_VAR = 1
UNSET_VAR = 2
TRUE = 0x10
# The position of a name is its code.
SCOPES = ("proc", "sess", "txn", "req", "res")
TYPES = ("null", "bool", "int32", "uint32", "int64", "uint64", "ipv4", "ipv6", "string", "binary")


class Frame(io.BytesIO):
    """Reads the fields of a frame."""

    def has_more(self) -> bool:
        return self.tell() < len(self.getvalue())

    def byte(self) -> int:
        return self.read(1)[0]

    def varint(self) -> int:
        number = self.byte()
        continues = number >= 240
        shift = 4
        while continues:
            byte = self.byte()
            number += byte << shift
            shift += 7
            continues = byte >= 128
        return number

    def text(self) -> str:
        return brief(self.read(self.varint()))

    def value(self) -> str:
        """Returns a typed value in the form that `encode_value` takes."""
        first = self.byte()
        kind = TYPES[first & 0x0F]
        if kind == "null":
            return kind
        if kind == "bool":
            return "bool true" if first & TRUE else "bool false"
        if "int" in kind:
            return f"{kind} {self.varint()}"
        if kind in ("ipv4", "ipv6"):
            return f"{kind} {ipaddress.ip_address(self.read(4 if kind == 'ipv4' else 16))}"
        return f"{kind} {self.text()}"


def encode_varint(number: int) -> bytes:
    number %= 1 << 64
    if number < 240:
        return bytes([number])

    encoded = [(number | 240) & 0xFF]
    number = (number - 240) >> 4
    while number >= 128:
        encoded.append((number | 128) & 0xFF)
        number = (number - 128) >> 7
    return bytes([*encoded, number])


def encode_text(text: str) -> bytes:
    return encode_varint(len(text)) + text.encode("latin1")


def encode_value(value: str) -> bytes:
    """Encodes the name of a type and a value, such as `int32 7`, `bool true` or `null`."""
    kind, _, text = value.partition(" ")
    code = TYPES.index(kind)
    if kind in ("null", "bool"):
        return bytes([code | TRUE if text == "true" else code])
    if "int" in kind:
        return bytes([code]) + encode_varint(int(text))
    if kind in ("ipv4", "ipv6"):
        return bytes([code]) + ipaddress.ip_address(text).packed
    return bytes([code]) + encode_text(text)


def encode_pairs(pairs: dict[str, str]) -> bytes:
    return b"".join(encode_text(name) + encode_value(value) for name, value in pairs.items())


def encode_actions(exchange: Exchange) -> bytes:
    encoded = b""
    for scope, name, value in exchange.agent_actions:
        variable = bytes([SCOPES.index(scope)]) + encode_text(name)
        if value is None:
            encoded += bytes([UNSET_VAR, 2]) + variable
        else:
            encoded += bytes([SET_VAR, 3]) + variable + encode_value(value)
    return encoded


def send(connection: socket.socket, kind: int, payload: bytes, identifiers: bytes = b"\0\0") -> None:
    frame = bytes([kind]) + FIN + identifiers + payload
    connection.sendall(len(frame).to_bytes(4) + frame)


def hello(frame: Frame) -> bytes:
    offered = {}
    while frame.has_more():
        name = frame.text()
        offered[name] = frame.value()
    capabilities = "string pipelining" if "pipelining" in offered["capabilities"] else "string"
    return encode_pairs(
        {"version": "string 2.0", "max-frame-size": offered["max-frame-size"], "capabilities": capabilities}
    )


def messages(frame: Frame) -> Observations:
    names = []
    arguments = []
    while frame.has_more():
        names.append(frame.text())
        for _ in range(frame.byte()):
            name = frame.text()
            arguments.append((f"agent argument {name}", frame.value()))
    return [("agent messages", " ".join(names)), *arguments]


def serve(stage: Stage, connection: socket.socket) -> None:
    with connection.makefile("rb") as stream:
        while data := stream.read(int.from_bytes(stream.read(4))):
            frame = Frame(data)
            kind = frame.byte()
            frame.read(len(FIN))
            identifiers = encode_varint(frame.varint()) + encode_varint(frame.varint())
            if kind == HAPROXY_HELLO:
                send(connection, AGENT_HELLO, hello(frame))
                continue
            if kind != NOTIFY:
                return

            stage.messages.append(messages(frame))
            failure = stage.exchange.agent_failure
            if failure == "disconnect":
                reason = {"status-code": "uint32 99", "message": "string restarting"}
                send(connection, AGENT_DISCONNECT, encode_pairs(reason))
            if failure in ("close", "disconnect"):
                return
            if failure != "silent":
                send(connection, ACK, encode_actions(stage.exchange), identifiers)
