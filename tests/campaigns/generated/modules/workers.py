"""Plays several cases at once, because a play mostly waits. Each worker has its own network and directory."""
import functools
from collections.abc import Iterator

from framework import Case, Facts, Program
from lab import namespaces

from . import files, mocks
from .case import Site
from .mocks.stage import Stage
from .play import play

Batch = tuple[Program, list[Case]]


def play_all(haproxy: Program, batches: list[Batch], max_workers: int) -> Iterator[list[Facts | None]]:
    return namespaces.map_isolated(functools.partial(play_batch, haproxy), batches, max_workers, prepared_stage.cache_clear)


def play_batch(haproxy: Program, batch: Batch) -> list[Facts | None]:
    program, cases = batch
    return [play(program, haproxy, Site.from_json(case), prepared_stage()) for case in cases]


@functools.cache
def prepared_stage() -> Stage:
    """Sets up the network, the files and the mocks of this process."""
    namespaces.use_high_client_ports()
    files.prepare_shared()
    return mocks.start()
