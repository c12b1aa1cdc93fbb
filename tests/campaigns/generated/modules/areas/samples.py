"""Seventeen converter chains and fetches, on five sets of ordinary and boundary values."""
import base64

from ..case import CONFIG, Exchange, Site
from ..dice import Dice
from .common import BACKEND, DEFAULTS, FRONTEND, GLOBAL, exchange

# The request headers that the chains read. The list of `s2` and `n2` is that of `s` and `n`.
INPUTS = ("s", "s2", "n", "n2", "ip", "json", "b64", "time", "forwarded", "accept-language")


def draw(dice: Dice) -> Site:
    config = [
        *GLOBAL,
        *DEFAULTS,
        *FRONTEND,
        "  option http-buffer-request",
        "  http-request set-var(txn.s) req.fhdr(s2)",
        "  http-request set-var(txn.n) req.fhdr(n2),add(0)",
        "  http-request set-var(txn.key) str(MDEyMzQ1Njc4OWFiY2RlZg==),b64dec",
        *(dice.text('? http-request set-header x§ "%[«@sample»]"') for _ in range(14)),
        *(dice.text('? http-response set-header x§ "%[«@response-sample»]"') for _ in range(3)),
        *BACKEND,
    ]
    return Site("samples", {CONFIG: config}, [exchange_with_inputs(dice) for _ in range(5)])


def exchange_with_inputs(dice: Dice) -> Exchange:
    drawn = exchange(dice, method="«GET¦POST»", size="0")
    drawn.request.headers += [(name, dice.utf8(f"«@value-{name.removesuffix('2')}»")) for name in INPUTS]
    drawn.request.headers.append(("jwt", token(dice.text("«@value-json»"))))
    return drawn


def token(claims: str) -> str:
    parts = [b'{"alg":"HS256","kid":7}', claims.encode(), b"x"]
    return ".".join(base64.urlsafe_b64encode(part).decode().rstrip("=") for part in parts)
