"""The servers and agents behind the proxy. They reply as the current exchange prescribes, and note what arrives."""
import functools
import socket
from collections.abc import Callable

from h2.exceptions import H2Error

from lab import sockets

from . import agent, fastcgi, web
from .stage import Stage

Handler = Callable[[Stage, socket.socket], None]

# The configurations in areas/ and grammar/ name these ports.
HANDLERS: dict[int, Handler] = {
    9000: web.serve_http1,
    9001: web.serve_script_call,
    9002: web.serve_http2,
    9003: fastcgi.serve,
    9004: agent.serve,
    9005: web.serve_lines,
}


def start() -> Stage:
    """Starts the mocks on every address of the namespace. They run until the process ends."""
    stage = Stage()
    for port, handler in HANDLERS.items():
        sockets.serve(("", port), functools.partial(serve, stage, handler))
    return stage


def serve(stage: Stage, handler: Handler, connection: socket.socket) -> None:
    try:
        handler(stage, connection)
    except (ValueError, LookupError, H2Error) as error:
        stage.messages.append([("malformed", type(error).__name__)])
