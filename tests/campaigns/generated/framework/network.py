"""A network namespace without an outside link, in which every address and port is free."""
import ctypes
import os
import subprocess
from collections.abc import Iterable
from pathlib import Path

CLONE_NEWNET = 0x40000000


def isolate() -> None:
    """Moves this thread, and the threads and processes that it starts later, into a new namespace."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        reason = os.strerror(ctypes.get_errno())
        raise SystemExit(f"cannot create a network namespace ({reason}): run as root, or under `unshare -r`")
    ip("link set lo up")


def ip(command: str) -> None:
    subprocess.run(["ip", *command.split()], check=True)


def add_addresses(addresses: Iterable[str]) -> None:
    for address in addresses:
        ip(f"address replace {address} dev lo")


def sysctl(name: str, value: str) -> None:
    """Changes a setting of the namespace, such as `net.ipv4.tcp_rmem`."""
    Path("/proc/sys", *name.split(".")).write_text(value)
