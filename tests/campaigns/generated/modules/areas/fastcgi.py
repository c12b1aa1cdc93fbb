"""An `fcgi-app`, six requests, their parameters and the application's responses."""
from ..case import CONFIG, Exchange, Site
from ..dice import Dice
from .common import DEFAULTS, FRONTEND, GLOBAL, exchange


def draw(dice: Dice) -> Site:
    config = [
        *GLOBAL,
        *DEFAULTS,
        "userlist people",
        "  user alice insecure-password secret",
        "fcgi-app app",
        dice.text("  docroot «/srv/www¦/srv/www/¦/»"),
        *dice.optional("fcgi-app", 1, 5),
        *FRONTEND,
        *dice.optional("fcgi-front", 0, 2),
        "backend be",
        "  use-fcgi-app app",
        "  server s1 127.0.0.1:9003 proto fcgi",
    ]
    return Site("fastcgi", {CONFIG: config}, [script_exchange(dice) for _ in range(6)])


def script_exchange(dice: Dice) -> Exchange:
    drawn = exchange(dice, target="«@fcgi-target»")
    drawn.request.host = dice.text("«site.test¦site.test¦site.test:8080¦[::1]:8080¦Site.Test»")

    response = drawn.response
    response.status = 200  # The application sends a Status header instead.
    response.headers = dice.headers("fcgi-response", 1, 3)
    response.newline = dice.choice(["\r\n", "\r\n", "\n"])
    response.stderr = dice.choice(["", "", "", "PHP Notice: undefined index\n", "first\nsecond"])
    response.exit_status = dice.choice([0, 0, 0, 0, 255])
    if dice.chance(0.4):
        response.first_record_size = dice.choice([10, 30])
    if drawn.request.method == "HEAD" or dict(response.headers).get("Status", "").startswith(("204", "304")):
        response.text = ""
        response.framing = "none"
    return drawn
