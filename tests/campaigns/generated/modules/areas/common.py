"""The sections and the traffic that several areas use."""
from ..case import PROXY, Exchange, Request, Response
from ..dice import Dice


def global_section(process: str) -> list[str]:
    return ["global", "  nbthread 1", "  maxconn 200", f"  stats socket unix@{process}.sock level admin"]


GLOBAL = global_section(PROXY)
DEFAULT_SETTINGS = [
    "  mode http",
    "  timeout connect 20s",
    "  timeout client 40s",
    "  timeout server 40s",
]
DEFAULTS = ["defaults", *DEFAULT_SETTINGS]
FRONTEND_SETTINGS = ["  bind 127.0.0.1:8080", "  default_backend be"]
FRONTEND = ["frontend fe", *FRONTEND_SETTINGS]
BACKEND = ["backend be", "  balance roundrobin", "  server s1 127.0.0.1:9000"]
# HAProxy skips these lines.
LITERAL_RULES = ["  .if feature(CLUSTER)", "  option literal-rules", "  .endif"]

METHOD = "«GET¦GET¦GET¦POST¦POST¦HEAD¦PUT¦DELETE¦OPTIONS»"
VERSION = "«1.1¦1.1¦1.1¦1.1¦2¦2¦2¦1.0»"
UPLOAD_SIZE = "«0¦0¦0¦0¦0¦3000¦40000»"


def request(
    dice: Dice, target: str = "«@target»", method: str = METHOD, version: str = VERSION, size: str = UPLOAD_SIZE
) -> Request:
    """Draws a request. The arguments are templates."""
    drawn = Request(version=dice.text(version), method=dice.text(method), target=dice.text(target))
    drawn.headers = dice.headers("request-header", 0, 3)
    if drawn.method in ("POST", "PUT"):
        drawn.text = dice.text("«@body»")
        drawn.size = dice.number(size)
        drawn.framing = "chunked" if drawn.version != "1.0" and dice.chance(0.25) else "length"
    return drawn


def response(dice: Dice) -> Response:
    return Response(
        status=dice.number("«200¦200¦200¦200¦200¦201¦204¦302¦304¦404¦500»"),
        headers=dice.headers("response-header", 0, 3),
        text="one\ntwo\n",
        size=dice.number("«0¦0¦0¦3000¦40000»"),
        framing=dice.text("«length¦length¦chunked»"),
    )


def exchange(dice: Dice, **templates: str) -> Exchange:
    """Draws a request from the arguments of `request`, and its response."""
    return Exchange(request(dice, **templates), response(dice))
