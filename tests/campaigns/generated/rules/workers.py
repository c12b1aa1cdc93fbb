"""Plays several cases at once, because a play mostly waits. Each worker has its own network and directory."""
import functools
from collections.abc import Iterator

from framework import Case, Facts, Program
from lab import namespaces

from . import fixture
from .case import SOURCES, Site
from .origin import Origin
from .play import play

Batch = tuple[Program, list[Case]]
# Fewer batches do not repay the start of a worker.
MIN_BATCHES_PER_WORKER = 8


def play_all(batches: list[Batch], max_workers: int) -> Iterator[list[Facts | None]]:
    count = min(max_workers, len(batches) // MIN_BATCHES_PER_WORKER)
    return namespaces.map_isolated(play_batch, batches, count, prepared_origin.cache_clear)


def play_batch(batch: Batch) -> list[Facts | None]:
    program, cases = batch
    return [play(program, Site.from_json(case), prepared_origin()) for case in cases]


@functools.cache
def prepared_origin() -> Origin:
    """Sets up the network, the files and the servers of this process."""
    for address in SOURCES[1:]:
        namespaces.ip(f"address replace {address} dev lo")
    namespaces.use_high_client_ports()
    fixture.write_files()
    return Origin()
