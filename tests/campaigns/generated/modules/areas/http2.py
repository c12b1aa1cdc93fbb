"""HTTP/1 and HTTP/2 clients before an HTTP/2 server: gRPC, trailers, interim responses and resets."""
from ..case import CONFIG, Exchange, Headers, Site
from ..dice import Dice
from .common import DEFAULTS, FRONTEND, GLOBAL, exchange

GRPC = ("content-type", "application/grpc")
GRPC_MESSAGE = "\0\0\0\0\x08\x08\x96\x01\x12\x03abc"
HTTP1_HEADERS = ("Connection", "Keep-Alive", "Proxy-Connection")


def draw(dice: Dice) -> Site:
    server_has_http2 = dice.chance(0.75)
    config = [
        *GLOBAL,
        *DEFAULTS,
        *FRONTEND,
        "backend be",
        *dice.optional("h2-rule", 0, 3),
        "  server s1 127.0.0.1:9002 proto h2" if server_has_http2 else "  server s1 127.0.0.1:9000",
    ]

    site = Site("http2", {CONFIG: config}, [])
    for _ in range(6):
        drawn = grpc_call(dice, server_has_http2) if dice.chance(0.35) else plain_exchange(dice)
        drawn.request.host = dice.text("«site.test¦site.test¦site.test:443¦site.test:80¦Site.Test:8080»")
        if dice.chance(0.2):
            add_event(dice, drawn)
        site.steps.append(drawn)
    return site


def plain_exchange(dice: Dice) -> Exchange:
    drawn = exchange(dice)
    if dice.chance(0.5):
        drawn.request.headers = dice.headers("h2-request-header", 0, 3)
    if drawn.request.version == "2":
        drawn.request.headers = valid_in_http2(drawn.request.headers)
    if dice.chance(0.3):
        dice.choice([drawn.request, drawn.response]).trailers = [("X-Checksum", "abc")]
    return drawn


def valid_in_http2(headers: Headers) -> Headers:
    return [header for header in headers if header[0] not in HTTP1_HEADERS and header != ("TE", "gzip, trailers")]


def grpc_call(dice: Dice, server_has_http2: bool) -> Exchange:
    drawn = exchange(dice, target="/shop.Cart/Add", method="POST", version="2", size="0")
    drawn.request.headers = [GRPC, ("te", "trailers"), *dice.headers("grpc-header", 0, 2)]
    drawn.request.text = GRPC_MESSAGE
    drawn.request.framing = "chunked"

    response = drawn.response
    response.status = 200
    result = dice.headers("grpc-trailer", 1, 1)
    if dice.chance(0.3):  # gRPC calls this form Trailers-Only.
        response.headers = [GRPC, *result]
        response.text = ""
        response.framing = "none" if server_has_http2 else "length"
    else:
        response.headers = [GRPC]
        response.trailers = result
        response.framing = "chunked"
    return drawn


def add_event(dice: Dice, drawn: Exchange) -> None:
    response = drawn.response
    event = dice.choice(["hints", "hints", "refusal", "reset"])
    if event == "hints":
        response.early_hints = True
    elif event == "refusal":
        response.refusal = dice.choice([2, 7, 8, 11, 13])
    else:
        response.reset = dice.choice([2, 8])
        response.framing = "chunked"
        response.size = 0
