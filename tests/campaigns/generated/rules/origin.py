"""The servers behind the proxy."""
import contextlib
import socket

from lab import http1, sockets
from lab.messages import Message

from .case import NO_RESPONSE, SERVER_PORT, SERVERS, Exchange
from .message import checked, facts_of, filler


class Origin:
    """Servers that all reply as the current exchange prescribes."""

    def __init__(self) -> None:
        self.expect(Exchange())
        for address in SERVERS:
            sockets.serve((address, SERVER_PORT), self._serve)

    def expect(self, exchange: Exchange) -> None:
        self.exchange = exchange
        self.addresses: list[str] = []
        self.last_request: dict[str, str] = {}

    def facts(self) -> dict[str, str]:
        """Returns which servers have received the current request, and its last form."""
        return {"servers": " ".join(self.addresses)} | self.last_request

    def _serve(self, peer: socket.socket) -> None:
        with peer.makefile("rb") as stream, contextlib.suppress(ValueError):
            proxy_header = {}
            if stream.peek(6).startswith(b"PROXY "):
                without_ports = http1.read_line(stream).split()[:4]
                proxy_header["PROXY"] = " ".join(without_ports)

            while True:
                request = checked(http1.read_message(stream))
                self.addresses.append(peer.getsockname()[0])
                self.last_request = facts_of(request) | proxy_header
                if not respond(peer, request, self.exchange):
                    return


def respond(peer: socket.socket, request: Message, exchange: Exchange) -> bool:
    """Sends the reply, and returns whether the connection stays open."""
    if exchange.status == NO_RESPONSE:
        return False

    is_http10 = request.line.endswith("1.0")
    requested = request.header("connection") or ("close" if is_http10 else "")
    closes = "close" in requested or ("Connection", "close") in exchange.reply
    headers = [header for header in exchange.reply if header != ("Connection", "close")]
    if closes or is_http10:
        headers.append(("Connection", "close" if closes else "keep-alive"))

    response = Message(f"HTTP/1.1 {exchange.status} Reason", headers)
    if exchange.status not in (204, 304):
        response.body = filler(exchange.download)
        response.framing = "chunked" if exchange.chunked and not is_http10 else "length"
    peer.sendall(http1.encode(response, head_only=request.line.startswith("HEAD")))
    return not closes
