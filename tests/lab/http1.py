"""HTTP/1 on blocking sockets, for clients and servers."""
import io
import socket

from .messages import Client, Headers, Message


def encode_fields(fields: Headers, newline: str = "\r\n") -> bytes:
    return "".join([*(f"{name}: {value}{newline}" for name, value in fields), newline]).encode("latin1")


def encode(message: Message, head_only: bool = False) -> bytes:
    headers = list(message.headers)
    body = message.body
    if message.framing == "length":
        headers.append(("Content-Length", str(len(body))))
    elif message.framing == "chunked":
        headers.append(("Transfer-Encoding", "chunked"))
        chunks = [body[start:start + message.chunk_size] for start in range(0, len(body), message.chunk_size)]
        body = b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in chunks)
        body += b"0\r\n" + encode_fields(message.trailers)

    head = f"{message.line}\r\n".encode("latin1") + encode_fields(headers)
    return head if head_only else head + body


def read_line(stream: io.BufferedIOBase) -> str:
    return stream.readline().decode("latin1").rstrip("\r\n")


def read_fields(stream: io.BufferedIOBase) -> Headers:
    fields = []
    while line := read_line(stream):
        name, _, value = line.partition(":")
        fields.append((name, value.removeprefix(" ")))
    return tuple(fields)


def read_head(stream: io.BufferedIOBase) -> Message:
    if not (line := read_line(stream)):
        raise ConnectionResetError("the connection has closed")
    return Message(line, read_fields(stream))


def read_body(stream: io.BufferedIOBase, message: Message) -> Message:
    """Adds the body to a head, as far as it arrives, and returns the message."""
    is_response = message.line.startswith("HTTP/")
    if is_response and message.status.startswith(("1", "204", "304")):
        is_complete = True
    elif message.header("transfer-encoding"):
        body = b""
        while (line := read_line(stream)) and (size := int(line, 16)):
            body += stream.read(size)
            stream.readline()
        message.body = body
        message.trailers = read_fields(stream)
        is_complete = bool(line)
    elif length := message.header("content-length"):
        message.body = stream.read(int(length))
        is_complete = len(message.body) == int(length)
    else:
        message.body = stream.read() if is_response else b""
        is_complete = True
    message.end = "complete" if is_complete else "closed"
    return message


def read_message(stream: io.BufferedIOBase) -> Message:
    return read_body(stream, read_head(stream))


class Http1(Client):
    def __init__(self, connection: socket.socket) -> None:
        super().__init__(connection)
        self.stream = connection.makefile("rb")

    def send(self, request: Message) -> Message:
        self.request = request
        self.pending[0] = Message()
        return self.pending[0]

    def step(self) -> None:
        if not (response := self.pending.pop(0, None)):
            raise ConnectionResetError("an idle connection has closed")
        self.socket.sendall(encode(self.request))
        while not response.line:
            head = read_head(self.stream)
            response.add_head(head, is_final=head.status == "101" or not head.status.startswith("1"))

        if self.request.line.startswith("HEAD "):
            response.end = "complete"
        else:
            read_body(self.stream, response)
        if self.request.line.endswith("HTTP/1.0") or response.line.startswith("HTTP/1.0"):
            self.is_closing = response.header("connection") != "keep-alive"
        else:
            self.is_closing = response.header("connection") == "close"

    def close(self) -> None:
        self.stream.close()
        super().close()
