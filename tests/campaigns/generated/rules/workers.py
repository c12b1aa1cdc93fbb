"""Plays several cases at once, because a play mostly waits. Each worker has its own network and directory."""
import functools
import multiprocessing
import os
import tempfile
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor

from framework import Case, Facts, Program, network

from . import fixture
from .case import SOURCES, Site
from .origin import Origin
from .play import play

Batch = tuple[Program, list[Case]]
# Fewer batches do not repay the start of a worker.
MIN_BATCHES_PER_WORKER = 8


def play_all(batches: list[Batch], max_workers: int) -> Iterator[list[Facts | None]]:
    count = min(max_workers, len(batches) // MIN_BATCHES_PER_WORKER)
    if count < 2:
        yield from map(play_batch, batches)
        return

    with ProcessPoolExecutor(count, multiprocessing.get_context("fork"), isolate) as workers:
        yield from workers.map(play_batch, batches)


def play_batch(batch: Batch) -> list[Facts | None]:
    program, cases = batch
    return [play(program, Site.from_json(case), prepared_origin()) for case in cases]


def isolate() -> None:
    network.isolate()
    os.chdir(tempfile.mkdtemp(dir="."))
    prepared_origin.cache_clear()


@functools.cache
def prepared_origin() -> Origin:
    """Sets up the network, the files and the servers of this process."""
    network.add_addresses(SOURCES[1:])
    # Client ports are recognised in logs by their range, which is too small to keep them in TIME-WAIT.
    network.sysctl("net.ipv4.ip_local_port_range", "60000 65001")
    network.sysctl("net.ipv4.tcp_max_tw_buckets", "0")
    fixture.write_files()
    return Origin()
