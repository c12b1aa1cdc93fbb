"""Ports on loopback that the kernel chooses, so that several runs can share a machine."""
import socket
from contextlib import ExitStack

LOOPBACK = "127.0.0.1"


def reserve(stack: ExitStack) -> int:
    """Returns a port that stays bound until `stack` closes. A server can still listen on it, with SO_REUSEADDR."""
    holder = stack.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind((LOOPBACK, 0))
    port: int = holder.getsockname()[1]
    return port
