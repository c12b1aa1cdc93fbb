"""Plays several cases at once, because a play mostly waits. Each worker has its own network and directory."""
import functools
import multiprocessing
import os
import tempfile
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor

from framework import Case, Facts, Program, network

from . import files, mocks
from .case import Site
from .mocks.stage import Stage
from .play import play

Batch = tuple[Program, list[Case]]


def play_all(haproxy: Program, batches: list[Batch], max_workers: int) -> Iterator[list[Facts | None]]:
    play_one = functools.partial(play_batch, haproxy)
    if max_workers < 2:
        yield from map(play_one, batches)
        return

    count = min(max_workers, len(batches))
    with ProcessPoolExecutor(count, multiprocessing.get_context("fork"), isolate) as workers:
        yield from workers.map(play_one, batches)


def play_batch(haproxy: Program, batch: Batch) -> list[Facts | None]:
    program, cases = batch
    return [play(program, haproxy, Site.from_json(case), prepared_stage()) for case in cases]


def isolate() -> None:
    network.isolate()
    os.chdir(tempfile.mkdtemp(dir="."))
    prepared_stage.cache_clear()


@functools.cache
def prepared_stage() -> Stage:
    """Sets up the network, the files and the mocks of this process."""
    # Client ports are recognised in logs by their range, which is too small to keep them in TIME-WAIT.
    network.sysctl("net.ipv4.ip_local_port_range", "60000 65001")
    network.sysctl("net.ipv4.tcp_max_tw_buckets", "0")
    files.prepare_shared()
    return mocks.start()
