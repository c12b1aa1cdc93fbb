"""Runs each play in a process, a directory and a network namespace of its own."""
import contextlib
import gc
import multiprocessing
import os
import shutil
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from pathlib import Path

import certificates
from lab import namespaces
from play import Setup, play
from records import Record
from scenario import Scenario

START_INTERVAL_SECONDS = 0.5  # keeps the starts and pushes of different seeds apart


def play_isolated(scenario: Scenario, setup: Setup, directory: Path, result: Connection) -> None:
    gc.freeze()  # a collection would copy the pages that the process shares with its parent
    namespaces.isolate()
    os.chdir(directory)
    with contextlib.suppress(KeyboardInterrupt):
        result.send(play(scenario, setup))


@dataclass(frozen=True)
class Job:
    scenario: Scenario
    directory: Path
    process: BaseProcess
    result: Connection

    @staticmethod
    def start(scenario: Scenario, setup: Setup, shared: Path) -> "Job":
        directory = shutil.copytree(shared, shared.with_name(str(scenario.seed)))
        # A forked process shares the imported libraries, which take longer to load than most seeds compute.
        context = multiprocessing.get_context("fork")
        receiver, sender = context.Pipe(duplex=False)
        process = context.Process(target=play_isolated, args=(scenario, setup, directory, sender))
        process.start()
        sender.close()
        return Job(scenario, directory, process, receiver)

    def finish(self, keep: Path | None) -> Record:
        try:
            record: Record = self.result.recv()
        except EOFError:
            record = Record(error="the generator crashed")
        self.process.join()
        self.result.close()
        if keep:
            shutil.copytree(self.directory, keep / self.directory.name, ignore=shutil.ignore_patterns("*.sock*"), dirs_exist_ok=True)
        shutil.rmtree(self.directory)
        return record


def play_all(scenarios: list[Scenario], setup: Setup, jobs: int, keep: Path | None) -> Iterator[tuple[Scenario, Record]]:
    waiting = scenarios[::-1]
    running: list[Job] = []
    with tempfile.TemporaryDirectory(prefix="outages-") as root:
        shared = Path(root, "certificates")
        shared.mkdir()
        certificates.write_all(shared)
        while waiting or running:
            if waiting and len(running) < jobs:
                running.append(Job.start(waiting.pop(), setup, shared))
                time.sleep(START_INTERVAL_SECONDS)
            ready = wait([job.result for job in running], timeout=0 if waiting and len(running) < jobs else None)
            for job in [job for job in running if job.result in ready]:
                running.remove(job)
                yield job.scenario, job.finish(keep)
