"""Servers for HTTP/1, HTTP/2 and a line protocol."""
import gzip
import socket
from dataclasses import replace

from h2 import events

from lab import http1
from lab.messages import Message, decoded

from ..case import Response
from ..values import Observations, brief, of_headers
from .http2 import Http2, Upload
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


def of_request(request: Message) -> Observations:
    data = gzip.decompress(request.body) if request.header("content-encoding") == "gzip" else request.body
    return [
        ("line", request.line),
        *of_headers(request.headers),
        ("body", brief(data) + ("" if request.is_complete else " (cut)")),
        *of_headers(request.trailers, "trailer"),
    ]


def serve_http1(stage: Stage, connection: socket.socket) -> None:
    with connection.makefile("rb") as stream:
        while True:
            head = http1.read_head(stream)
            if head.line.startswith("GET /check "):
                connection.sendall(http1.encode(Response().message("HTTP/1.1 200 OK")))
                continue
            if head.header("expect"):
                connection.sendall(b"HTTP/1.1 100 Continue\r\n\r\n")
            request = of_request(http1.read_body(stream, head))
            stage.messages.append([*request, ("address", connection.getsockname()[0])])

            method = head.line.split()[0]
            response = response_to(method, head, stage.exchange.response)
            if response.early_hints:
                connection.sendall(b"HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\n")
            connection.sendall(http1.encode(response.message(f"HTTP/1.1 {response.status} Why"), head_only=method == "HEAD"))
            if response.framing == "close":
                return


def serve_script_call(stage: Stage, connection: socket.socket) -> None:
    """Responds to `core.httpclient`. The path is /STATUS, with an optional /chunked, /close or /big."""
    with connection.makefile("rb") as stream:
        head = http1.read_message(stream)
    stage.messages.append([(f"call {name}", value) for name, value in of_request(head)])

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
    connection.sendall(http1.encode(response.message(f"HTTP/1.1 {status} Why"), head_only=method == "HEAD"))


def serve_http2(stage: Stage, connection: socket.socket) -> None:
    peer = Http2(connection)
    requests: dict[int, Message] = {}
    for event in peer.events():
        match event:
            case events.RequestReceived(stream_id=stream):
                headers = decoded(event.headers)
                requests[stream] = Message(dict(headers)[":method"], headers, end="complete")
                if requests[stream].header("expect"):
                    peer.codec.send_headers(stream, [(":status", "100")])
            case events.DataReceived(stream_id=stream):
                requests[stream].body += event.data
            case events.TrailersReceived(stream_id=stream):
                requests[stream].trailers = decoded(event.headers)
            case events.StreamEnded(stream_id=stream):
                stage.messages.append(of_request(requests[stream]))
                respond_in_http2(stage, peer, stream, requests.pop(stream))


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
