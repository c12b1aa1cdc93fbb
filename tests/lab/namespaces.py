"""Network namespaces without an outside link, in which every address and port is free."""
import contextlib
import ctypes
import fcntl
import multiprocessing
import os
import socket
import struct
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")
R = TypeVar("R")
LIBC = ctypes.CDLL(None, use_errno=True)
CLONE_NEWUSER = 0x10000000
CLONE_NEWNET = 0x40000000
SIOCSIFFLAGS = 0x8914
IFF_UP = 1


def isolate() -> None:
    """Moves this thread, and the threads and processes that it starts later, to a new namespace with only loopback."""
    if LIBC.unshare(CLONE_NEWNET):
        maps = {"setgroups": "deny", "uid_map": f"0 {os.geteuid()} 1", "gid_map": f"0 {os.getegid()} 1"}
        if LIBC.unshare(CLONE_NEWUSER | CLONE_NEWNET):
            reason = os.strerror(ctypes.get_errno())
            raise SystemExit(f"cannot create a network namespace ({reason}): run as root, or allow user namespaces")
        for name, text in maps.items():
            Path("/proc/self", name).write_text(text)
    with socket.socket() as handle:
        fcntl.ioctl(handle, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))


def map_isolated(function: Callable[[T], R], items: list[T], max_workers: int, prepare: Callable[[], object]) -> Iterator[R]:
    """Like `map`, but in forked workers if two are allowed. Each gets a namespace and a directory, and calls `prepare`."""
    def initialise() -> None:
        isolate()
        os.chdir(tempfile.mkdtemp(dir="."))
        prepare()

    if max_workers < 2:
        yield from map(function, items)
        return
    with ProcessPoolExecutor(min(max_workers, len(items)), multiprocessing.get_context("fork"), initialise) as workers:
        yield from workers.map(function, items)


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


def sysctl(name: str, value: str) -> None:
    """Changes a setting of this thread's namespace, such as `net.ipv4.tcp_rmem`."""
    Path("/proc/sys", *name.split(".")).write_text(value)


def use_high_client_ports() -> None:
    """Makes client ports recognisable in logs. Their range is too small to keep them in TIME-WAIT."""
    sysctl("net.ipv4.ip_local_port_range", "60000 65001")
    sysctl("net.ipv4.tcp_max_tw_buckets", "0")


def command_on(name: str, *command: str) -> list[str]:
    """Returns the arguments that run a command in a namespace from `ip netns add`."""
    return ["ip", "netns", "exec", name, *command]


def shell(name: str, *lines: str) -> None:
    subprocess.run(command_on(name, "sh", "-ec", "\n".join(lines)), check=True, stdout=subprocess.DEVNULL)


def contained(*command: str) -> list[str]:
    """Returns the arguments that run a command in new namespaces, with an empty /run. Needs root.

    When the command or its parent ends, the kernel removes all its processes, its namespaces and its files in /run.
    """
    # The shell stays as process 1, and reaps the orphans of killed nodes.
    script = 'mount -t tmpfs tmpfs /run && "$@"; exit $?'
    unshare = ["setpriv", "--pdeathsig", "KILL", "unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
    return [*unshare, "sh", "-c", script, "sh", *command]


def build_lan(addresses: dict[str, str], gateway: str, client_network: str) -> None:
    """Creates a namespace for each machine, and connects its `eth0` to the bridge `br0` in the namespace `switch`.

    The machine `gateway` can also use all addresses of `client_network`. The caller should be `contained`.
    """
    switch = ["ip link add br0 type bridge mcast_snooping 0", "ip link set br0 up"]
    for machine in "switch", *addresses:
        ip(f"netns add {machine}")
    for machine in addresses:
        switch.append(f"ip link add name {machine} master br0 up type veth peer name eth0 netns {machine}")
    shell("switch", *switch)
    for machine, address in addresses.items():
        route = f"local {client_network} dev lo" if machine == gateway else f"default via {addresses[gateway]}"
        shell(machine, "ip link set lo up", "ip link set eth0 up", f"ip addr add {address}/24 dev eth0", f"ip route add {route}")


def set_namespace(descriptor: int) -> None:
    if LIBC.setns(descriptor, CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "cannot enter a network namespace")


def enter(name: str) -> None:
    """Moves this thread, and the threads that it starts later, to a namespace from `ip netns add`."""
    with open(f"/run/netns/{name}") as namespace:
        set_namespace(namespace.fileno())


@contextlib.contextmanager
def visiting(name: str) -> Iterator[None]:
    """Moves this thread to a namespace and back. The sockets and processes that it creates stay there."""
    with open("/proc/thread-self/ns/net") as previous:
        enter(name)
        try:
            yield
        finally:
            set_namespace(previous.fileno())


def signal_members(namespace: str | int, number: int) -> int:
    """Signals the other processes in the namespace with this path or descriptor, and returns how many there were."""
    identity = os.stat(namespace)
    count = 0
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with contextlib.suppress(OSError):
            if pid != os.getpid() and os.path.samestat(os.stat(f"/proc/{pid}/ns/net"), identity):
                os.kill(pid, number)
                count += 1
    return count
