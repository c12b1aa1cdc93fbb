"""A long-distance link between two TUN devices. It replaces netem, which some kernels lack."""
import collections
import contextlib
import fcntl
import os
import random
import select
import struct
import time

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
MTU = 1500
ROUND_TRIP = 0.05
BYTES_PER_SECOND = 250e6 / 8
# The bottleneck's buffer holds one bandwidth-delay product.
MAX_QUEUE_DELAY = ROUND_TRIP
# The minimum sleep. Forwarding in batches saves CPU time.
TICK = 0.0003


def open_tun(name: str) -> int:
    """Creates a device without offloads in the current network namespace, so each packet is delayed or lost on its own."""
    descriptor = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
    return descriptor


class Direction:
    def __init__(self, source: int, sink: int, loss: float) -> None:
        self.source = source
        self.sink = sink
        self.loss = loss
        self.busy_until = 0.0
        # The packets, with their arrival times.
        self.in_flight: collections.deque[tuple[float, bytes]] = collections.deque()

    def receive(self, now: float) -> None:
        with contextlib.suppress(BlockingIOError):
            while packet := os.read(self.source, MTU):
                if random.random() >= self.loss and self.busy_until < now + MAX_QUEUE_DELAY:
                    self.busy_until = max(self.busy_until, now) + len(packet) / BYTES_PER_SECOND
                    self.in_flight.append((self.busy_until + ROUND_TRIP / 2, packet))

    def deliver(self, now: float) -> None:
        while self.in_flight and self.in_flight[0][0] <= now:
            os.write(self.sink, self.in_flight.popleft()[1])


def forward(first: int, second: int, loss: float) -> None:
    """Forwards packets until the process is killed, and drops the share `loss` in each direction."""
    # A busy client on the same CPU must not add to the delay.
    os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    directions = Direction(first, second, loss), Direction(second, first, loss)
    while True:
        waits = (max(0, one.in_flight[0][0] - time.monotonic()) for one in directions if one.in_flight)
        select.select([first, second], [], [], min(waits, default=None))
        for direction in directions:
            direction.deliver(time.monotonic())
        for direction in directions:
            direction.receive(time.monotonic())
        time.sleep(TICK)
