"""The servers behind the proxy."""
import contextlib
import socket
import threading

from .case import NO_RESPONSE, SERVER_PORT, SERVERS, Exchange
from .message import Message, filler, read_line, read_message


class Origin:
    """Servers that all reply as the current exchange prescribes."""

    def __init__(self) -> None:
        self.expect(Exchange())
        for address in SERVERS:
            listener = socket.create_server((address, SERVER_PORT))
            threading.Thread(target=self._accept, args=[listener], daemon=True).start()

    def expect(self, exchange: Exchange) -> None:
        self.exchange = exchange
        self.addresses: list[str] = []
        self.last_request: dict[str, str] = {}

    def facts(self) -> dict[str, str]:
        """Returns which servers have received the current request, and its last form."""
        return {"servers": " ".join(self.addresses)} | self.last_request

    def _accept(self, listener: socket.socket) -> None:
        while True:
            peer, _ = listener.accept()
            threading.Thread(target=self._serve, args=[peer], daemon=True).start()

    def _serve(self, peer: socket.socket) -> None:
        with peer, peer.makefile("rb") as stream, contextlib.suppress(OSError, EOFError, ValueError):
            proxy_header = {}
            if stream.peek(6).startswith(b"PROXY "):
                without_ports = read_line(stream).split()[:4]
                proxy_header["PROXY"] = " ".join(without_ports)

            while True:
                request = read_message(stream)
                self.addresses.append(peer.getsockname()[0])
                self.last_request = request.facts() | proxy_header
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

    body = None if exchange.status in (204, 304) else filler(exchange.download)
    response = Message(f"HTTP/1.1 {exchange.status} Reason", tuple(headers), body)
    peer.sendall(response.encode(chunked=exchange.chunked and not is_http10, head_only=request.line.startswith("HEAD")))
    return not closes
