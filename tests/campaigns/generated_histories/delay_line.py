"""Sends each frame of the tap device DEVICE back after SECONDS. Unlike netem, this works on every kernel."""
import collections
import contextlib
import fcntl
import os
import select
import struct
import sys
import time

TUNSETIFF = 0x400454CA
IFF_TAP = 0x0002
IFF_NO_PI = 0x1000


def main(device: str, seconds: float) -> None:
    # A busy machine must not lengthen the delay, or leases would expire.
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    tap = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", device.encode(), IFF_TAP | IFF_NO_PI))

    frames: collections.deque[tuple[float, bytes]] = collections.deque()
    while True:
        timeout = max(0, frames[0][0] - time.monotonic()) if frames else None
        if select.select([tap], [], [], timeout)[0]:
            frames.append((time.monotonic() + seconds, os.read(tap, 65536)))
        while frames and frames[0][0] <= time.monotonic():
            os.write(tap, frames.popleft()[1])


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]))
