"""Servers for HTTP/1, HTTP/2 and a line protocol."""
import gzip
import socket
from dataclasses import replace

from h2 import events

from rules.message import Message, read_message

from .. import http1
from ..case import Response
from ..http2 import Http2, Upload, decoded
from ..values import Observations, brief, of_headers
from .stage import Stage

RANGE_SIZE = 10


def response_to(method: str, request: Message, planned: Response) -> Response:
    if planned.status in (204, 304):
        return replace(planned, text="", framing="none")
    if not planned.is_conditional or planned.status != 200 or method not in ("GET", "HEAD"):
        return planned

    headers = dict(planned.headers)
    has_same_tag = "ETag" in headers and headers["ETag"] in (request.header("if-none-match") or "")
    has_same_date = "Last-Modified" in headers and headers["Last-Modified"] == request.header("if-modified-since")
    if has_same_tag or has_same_date:
        return replace(planned, status=304, text="", framing="none")
    if request.header("range") == f"bytes=0-{RANGE_SIZE - 1}":
        content_range = ("Content-Range", f"bytes 0-{RANGE_SIZE - 1}/{len(planned.body())}")
        return replace(planned, status=206, size=RANGE_SIZE, headers=[*planned.headers, content_range])
    if planned.compresses and "gzip" in (request.header("accept-encoding") or ""):
        text = gzip.compress(planned.body(), mtime=0).decode("latin1")
        return replace(planned, text=text, size=0, headers=[*planned.headers, ("Content-Encoding", "gzip")])
    return planned


def of_request(head: Message, body: http1.Body) -> Observations:
    data = gzip.decompress(body.data) if head.header("content-encoding") == "gzip" else body.data
    return [
        ("line", head.line),
        *of_headers(head.headers),
        ("body", brief(data) + ("" if body.is_complete else " (cut)")),
        *of_headers(body.trailers, "trailer"),
    ]


def serve_http1(stage: Stage, connection: socket.socket) -> None:
    with connection.makefile("rb") as stream:
        while True:
            head = read_message(stream, head_only=True)
            if head.line.startswith("GET /check "):
                connection.sendall(http1.encode("HTTP/1.1 200 OK", Response()))
                continue
            if head.header("expect"):
                connection.sendall(b"HTTP/1.1 100 Continue\r\n\r\n")
            request = of_request(head, http1.read_body(stream, head))
            stage.messages.append([*request, ("address", connection.getsockname()[0])])

            method = head.line.split()[0]
            response = response_to(method, head, stage.exchange.response)
            if response.early_hints:
                connection.sendall(b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\n")
            connection.sendall(http1.encode(f"HTTP/1.1 {response.status} Why", response, head_only=method == "HEAD"))
            if response.framing == "close":
                return


def serve_script_call(stage: Stage, connection: socket.socket) -> None:
    """Responds to `core.httpclient`. The path is /STATUS, with an optional /chunked, /close or /big."""
    with connection.makefile("rb") as stream:
        head = read_message(stream, head_only=True)
        body = http1.read_body(stream, head)
    stage.messages.append([(f"call {name}", value) for name, value in of_request(head, body)])

    method, target, _ = head.line.split()
    status, _, form = target.partition("?")[0].strip("/").partition("/")
    planned = Response(
        status=int(status),
        headers=[("X-User", "alice"), ("Set-Cookie", "a=1"), ("Set-Cookie", "b=2")],
        text='{"ok":true}\n',
        size=36000 if form == "big" else 0,
        framing=form if form in ("chunked", "close") else "length",
    )
    response = response_to(method, head, planned)
    connection.sendall(http1.encode(f"HTTP/1.1 {status} Why", response, head_only=method == "HEAD"))


def serve_http2(stage: Stage, connection: socket.socket) -> None:
    peer = Http2(connection, is_client=False)
    heads: dict[int, Message] = {}
    bodies: dict[int, http1.Body] = {}
    for event in peer.events():
        match event:
            case events.RequestReceived(stream_id=stream):
                headers = decoded(event.headers)
                heads[stream] = Message(dict(headers)[":method"], tuple(headers))
                bodies[stream] = http1.Body()
                if heads[stream].header("expect"):
                    peer.codec.send_headers(stream, [(":status", "100")])
            case events.DataReceived(stream_id=stream):
                bodies[stream].data += event.data
            case events.TrailersReceived(stream_id=stream):
                bodies[stream].trailers = decoded(event.headers)
            case events.StreamEnded(stream_id=stream):
                stage.messages.append(of_request(heads[stream], bodies.pop(stream)))
                respond_in_http2(stage, peer, stream, heads.pop(stream))


def respond_in_http2(stage: Stage, peer: Http2, stream: int, head: Message) -> None:
    method = head.line
    response = response_to(method, head, stage.exchange.response)
    if response.refusal:
        peer.codec.reset_stream(stream, response.refusal)
        return
    if response.early_hints:
        peer.codec.send_headers(stream, [(":status", "103"), ("link", "</a.css>")])

    def reset() -> None:
        peer.flush()
        stage.wait_for_proxy()
        peer.codec.reset_stream(stream, response.reset)

    status = [(":status", str(response.status))]
    if method == "HEAD":
        peer.send_head(stream, status, response, is_last=True)
    elif response.reset and response.framing != "none":
        peer.send_head(stream, status, response, is_last=False)
        peer.uploads[stream] = Upload(response.body(), reset)
    else:
        peer.send(stream, status, response)


def serve_lines(stage: Stage, connection: socket.socket) -> None:
    """Echoes each line and adds another, until the line QUIT."""
    with connection.makefile("rb") as stream:
        for line in stream:
            stage.messages.append([("tcp", brief(line))])
            if line.startswith(b"QUIT"):
                connection.sendall(b"bye")
                return
            connection.sendall(b"+" + line + b"second\r\n")
