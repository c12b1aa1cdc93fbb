"""Removes from a case what a variant is meant to change."""
import re
from dataclasses import replace

from .case import TLS_PORT, Client, Exchange, Site

# Lines that show the protocol's version, or that QUIC does not allow.
NOT_FOR_HTTP3 = re.compile(r"mode tcp|req\.ver|HTTP_2\.0|fc_http_major|ssl_fc_alpn|httpslog|http-.*%(HV|r)\b")
# A request must fit into one packet, so that rules see its body at a defined time.
MAX_HTTP3_UPLOAD = 300


def adapt(site: Site, variant: str) -> Site:
    if variant == "http3":
        lines = [line for line in site.lines if not NOT_FOR_HTTP3.search(line)]
        return Site(lines, [multiplexed(exchange) for exchange in site.exchanges])
    return site


def multiplexed(exchange: Exchange) -> Exchange:
    """Moves an exchange to HTTP/2 over TLS, which the variant replaces with HTTP/3."""
    client = Client(exchange.client.source, TLS_PORT, "2")
    return replace(exchange, client=client, upload=min(exchange.upload, MAX_HTTP3_UPLOAD))
