"""A TLS client and a TLS server that record what they receive."""
import contextlib
import functools
import socket
import ssl
import warnings
from collections.abc import Callable
from typing import Any

import h2.connection
import h2.events

from lab.sockets import tls_context, without_delay

from . import messages

TIMEOUT_SECONDS = 60
ALERT_RECORD = 21
HANDSHAKE_RECORD = 22
FATAL = 2
RESPONSE = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"


def request(host: str) -> bytes:
    header = f"x-name: {host}\r\n" if host else ""
    return f"GET / HTTP/1.1\r\nhost: site.test\r\n{header}connection: close\r\n\r\n".encode()


@functools.lru_cache(maxsize=2000)
def context(settings: tuple[str, ...], is_server: bool) -> ssl.SSLContext:
    values = dict(setting.split() for setting in settings)
    result = tls_context(is_server=is_server)
    result.verify_mode = ssl.VerifyMode[f"CERT_{values.get('verify', 'NONE')}"]
    # Not every system library has DHE, and results must not depend on the machine.
    result.set_ciphers(values.get("ciphers", "DEFAULT") + ":!DHE:@SECLEVEL=0")
    # The server follows the proxy's order of ciphers, which makes that order visible.
    result.options &= ~ssl.OP_CIPHER_SERVER_PREFERENCE
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        result.minimum_version = ssl.TLSVersion.TLSv1_1
        result.maximum_version = ssl.TLSVersion[values.get("maximum", "TLSv1_3")]

    if "verify" in values:
        result.load_verify_locations("all.crt")
    if "certificate" in values:
        result.load_cert_chain(f"{values['certificate']}.pem")
    if "curve" in values:
        result.set_ecdh_curve(values["curve"])
    if "alpn" in values:
        result.set_alpn_protocols(values["alpn"].split(","))

    # Python's only access to the decrypted handshake. Its public property would convert each number to an enum.
    super(ssl.SSLContext, ssl.SSLContext)._msg_callback.__set__(result, record_message)
    return result


def record_message(tls: ssl.SSLObject, direction: str, version: int, record: int, _kind: int, data: bytes) -> None:
    if direction == "read" and record == HANDSHAKE_RECORD:
        tls.facts.update(messages.facts_of(data, ssl.TLSVersion(version).name))
    elif direction == "read" and record == ALERT_RECORD and data[0] == FATAL:
        tls.facts["alert"] = data[1]


class Peer:
    """One end of a connection. It writes only before it reads, so that the proxy's reset cannot hide an alert."""

    def __init__(self, connection: socket.socket, settings: list[str], is_server: bool, **options: Any) -> None:
        connection.settimeout(TIMEOUT_SECONDS)
        self.connection = without_delay(connection)
        self.incoming = ssl.MemoryBIO()
        self.outgoing = ssl.MemoryBIO()
        self.tls = context(tuple(settings), is_server).wrap_bio(self.incoming, self.outgoing, is_server, **options)
        self.facts = {"outcome": "refused"}
        self.tls.facts = self.facts

    def run(self) -> None:
        """Exchanges one request and its response, and waits until the proxy has closed the connection."""
        with contextlib.suppress(ssl.SSLError, ConnectionError):
            self._complete(self.tls.do_handshake)
            self.facts["version"] = self.tls.version()
            self.facts["cipher"] = self.tls.cipher()[0]
            self.facts["alpn"] = self.tls.selected_alpn_protocol()
            self.facts["resumed"] = self.tls.session_reused
            if self._exchange():
                self.facts["outcome"] = "served"
            self.tls.unwrap()

        with contextlib.suppress(OSError):
            self._flush()
            self.connection.shutdown(socket.SHUT_WR)
            while self.connection.recv(65536):
                pass

    def _exchange(self) -> bool:
        if self.tls.server_side:
            has_request = self._complete(self.tls.read).startswith(b"GET")
            self.tls.write(RESPONSE)
            return has_request
        if self.tls.selected_alpn_protocol() == "h2":
            return self._request_over_h2()
        self.tls.write(request(""))
        return self._complete(self.tls.read).startswith(b"HTTP/1.1 200")

    def _request_over_h2(self) -> bool:
        codec = h2.connection.H2Connection()
        codec.initiate_connection()
        headers = {":method": "GET", ":scheme": "https", ":authority": "site.test", ":path": "/"}
        codec.send_headers(1, headers.items(), end_stream=True)
        self.tls.write(codec.data_to_send())
        while data := self._complete(self.tls.read):
            for event in codec.receive_data(data):
                if isinstance(event, h2.events.ResponseReceived):
                    return (b":status", b"200") in event.headers
        return False

    def _complete(self, operation: Callable[[], Any]) -> Any:
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                return operation()
            self._flush()
            if data := self.connection.recv(65536):
                self.incoming.write(data)
            else:
                self.incoming.write_eof()

    def _flush(self) -> None:
        if self.outgoing.pending:
            self.connection.sendall(self.outgoing.read())
