"""A FastCGI application."""
import io
import socket
import struct
from collections.abc import Iterator

from lab.http1 import encode_fields

from ..case import Response
from ..values import Observations, brief
from .stage import Stage

# The version, type, request ID, size of the content and size of the padding.
HEADER = struct.Struct(">BBHHBx")
BEGIN_REQUEST = 1
END_REQUEST = 3
PARAMS = 4
STDIN = 5
STDOUT = 6
STDERR = 7
GET_VALUES = 9
GET_VALUES_RESULT = 10
KEEP_CONN = 1
RECORD_SIZE = 8184


def serve(stage: Stage, connection: socket.socket) -> None:
    keeps_connection = False
    received = {PARAMS: b"", STDIN: b""}
    for kind, request_id, data in records(connection):
        if kind == GET_VALUES:
            connection.sendall(record(GET_VALUES_RESULT, 0, b"\x0f\x01FCGI_MPXS_CONNS0"))
        elif kind == BEGIN_REQUEST:
            keeps_connection = bool(data[2] & KEEP_CONN)
            received = {PARAMS: b"", STDIN: b""}
        elif kind in received and data:
            received[kind] += data
        elif kind == STDIN:
            request = [("line", "FastCGI"), ("body", brief(received[STDIN])), *parameters(received[PARAMS])]
            stage.messages.append(request)
            connection.sendall(encode_response(request_id, stage.exchange.response))
            if not keeps_connection:
                return


def records(connection: socket.socket) -> Iterator[tuple[int, int, bytes]]:
    """Yields the type, request ID and content of each record."""
    with connection.makefile("rb") as stream:
        while len(header := stream.read(HEADER.size)) == HEADER.size:
            _, kind, request_id, size, padding = HEADER.unpack(header)
            yield kind, request_id, stream.read(size + padding)[:size]


def parameters(data: bytes) -> Observations:
    found = []
    stream = io.BytesIO(data)
    while stream.tell() < len(data):
        name_size = read_size(stream)
        value_size = read_size(stream)
        name = stream.read(name_size).decode("latin1")
        value = stream.read(value_size)
        is_client_port = name == "REMOTE_PORT" and len(value) == 5
        found.append((f"param {name}", "PORT" if is_client_port else brief(value)))
    return found


def read_size(stream: io.BytesIO) -> int:
    first = stream.read(1)
    if first[0] < 0x80:
        return first[0]
    return int.from_bytes(first + stream.read(3)) & 0x7FFFFFFF


def record(kind: int, request_id: int, data: bytes) -> bytes:
    padding = -len(data) % 8
    return HEADER.pack(1, kind, request_id, len(data), padding) + data + bytes(padding)


def encode_response(request_id: int, response: Response) -> bytes:
    headers = list(response.headers)
    if response.framing == "length":
        headers.append(("Content-Length", str(len(response.body()))))
    output = encode_fields(headers, response.newline) + response.body()
    cut = response.first_record_size
    pieces = [output[:cut], *(output[start:start + RECORD_SIZE] for start in range(cut, len(output), RECORD_SIZE))]

    encoded = record(STDERR, request_id, response.stderr.encode()) if response.stderr else b""
    encoded += b"".join(record(STDOUT, request_id, piece) for piece in [*pieces, b""])
    return encoded + record(END_REQUEST, request_id, struct.pack(">I4x", response.exit_status))
