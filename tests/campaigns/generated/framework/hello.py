"""The first bytes of a TLS client, for rules that inspect them."""
import contextlib
import functools
import ssl


@functools.cache
def client_hello(server_name: str) -> bytes:
    """Returns a record with a ClientHello. Its length depends only on the name."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2", "http/1.1"])
    sent = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname=server_name).do_handshake()
    return sent.read()
