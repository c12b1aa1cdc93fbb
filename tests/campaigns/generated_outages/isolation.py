"""Runs each play in a process, a directory and a network namespace of its own."""
import contextlib
import ctypes
import fcntl
import gc
import multiprocessing
import os
import shutil
import socket
import struct
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from pathlib import Path

import certificates
from play import Setup, play
from records import Record
from scenario import Scenario

CLONE_NEWUSER = 0x10000000
CLONE_NEWNET = 0x40000000
SIOCSIFFLAGS = 0x8914
IFF_UP = 1
START_INTERVAL_SECONDS = 0.5  # keeps the starts and pushes of different seeds apart


def enter_network_namespace() -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNET):
        maps = {"setgroups": "deny", "uid_map": f"0 {os.geteuid()} 1", "gid_map": f"0 {os.getegid()} 1"}
        if libc.unshare(CLONE_NEWUSER | CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), "cannot create a network namespace; run as root or allow user namespaces")
        for name, text in maps.items():
            Path("/proc/self", name).write_text(text)
    with socket.socket() as handle:
        fcntl.ioctl(handle, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))


def play_isolated(scenario: Scenario, setup: Setup, directory: Path, result: Connection) -> None:
    gc.freeze()  # a collection would copy the pages that the process shares with its parent
    enter_network_namespace()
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
