"""Plays one group of seeds on fresh machines. Reads a `Job` from standard input, and writes its `Result`."""
import contextlib
import itertools
import os
import pickle
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import parts
from config import LOAD_PORT, Kind
from connection import Connection, symptom
from differences import Difference
from events import Events
from job import Finding, Job, Observation, Result
from lab import namespaces
from lab.http1 import Http1
from lab.sockets import connect
from lab.waits import background, sleep_until, until
from nodes import WORK, Nodes, PlayError
from part import OPERATOR, Part, Step
from scenario import EVENT, LAST_PHASE, OPENING
from servers import Servers
from steps import Outcome, Steps
from user import EXCUSED, User

SESSION_NICENESS = -7  # the CPU share of about five sessions: the nodes, the clients and the servers
LOSABLE_SECONDS = 0.2  # the age up to which a write may be lost with its node


class Play:
    def __init__(self, job: Job) -> None:
        self.job = job
        self.scenario = job.scenario
        self.parts = [part for seed in job.seeds for part in parts.draw(job.scenario, seed)]
        self.nodes = Nodes(job.kind, job.scenario)
        self.events = Events(self.nodes, job.program)
        self.result = Result()
        self.diverged: set[tuple[str, int]] = set()  # the users whose further differences would only be consequences
        self.step_ended: dict[tuple[str, int], float] = {}

        namespaces.enter("clients")
        servers = Servers()
        users = {(part, step.user) for part in self.parts for step in part.steps}
        self.users = {(part.name, number): Steps(User(self.nodes, part, number), servers) for part, number in users}

    def run(self) -> Result:
        try:
            self._start()
            self._play_phases()
        except (PlayError, subprocess.TimeoutExpired) as error:
            if not self.job.reference:
                raise
            text = f"{error} | {self.scenario} | events {', '.join(self.events.history)}"
            self.result.findings += [Finding(seed, "play fails", False, False, text) for seed in self.job.seeds]

        self.result.excused_after = [seconds for steps in self.users.values() for seconds in steps.user.excused_after]
        if self.job.keep:
            for node in self.nodes.proxies:
                (WORK / node / "events").write_text(self.nodes.command(node, "show cluster events") or "")
            shutil.copytree(WORK, self.job.keep, ignore=shutil.ignore_patterns("*.sock*", "data", "proxy"), dirs_exist_ok=True)
        return self.result

    def _start(self) -> None:
        nodes = self.nodes
        nodes.set_up(self.job.old_program or self.job.program, self.parts)
        nodes.wait_until_whole()
        if nodes.kind is not Kind.SINGLE:
            until(lambda: len(set(map(nodes.holder, self.scenario.vips))) == len(self.scenario.vips), 15, interval=0.25)
        time.sleep(1)  # servers pass their first checks

        background(self._measure_stalls)
        if self.scenario.has_load and not self.job.is_calm:
            background(self._send_load)

    def _play_phases(self) -> None:
        stages: Iterator[None] = iter(())
        for phase in range(LAST_PHASE + 1):
            event = self.scenario.events[phase // 3] if phase % 3 == EVENT and not self.job.is_calm else None
            if phase % 3 == OPENING:
                self.nodes.wait_until_whole()
            if phase % 3 == EVENT:
                time.sleep(LOSABLE_SECONDS + (self.scenario.lag if event else 0))
            if event:
                stages = self.events.stages(event)
                next(stages)

            stage = background(next, stages, None)
            if event and not event.overlaps:
                stage.result()
            for future in [*(background(self._play_steps, part, phase) for part in self.parts), stage]:
                future.result()

    def _play_steps(self, part: Part, phase: int) -> None:
        if phase % 3 == EVENT and not self.job.is_calm:
            time.sleep(part.delays[phase // 3])
        for index, step in enumerate(part.steps):
            if step.phase != phase:
                continue
            key = part.name, step.user
            steps = self.users[key]
            if self.scenario.has_several_active_nodes and self.nodes.kind is not Kind.SINGLE:
                sleep_until(self.step_ended.get(key, 0) + self.scenario.lag)

            seen = len(steps.user.sightings)
            try:
                got: Outcome = getattr(steps, step.verb)(*step.arguments)
            except OSError as error:
                got = symptom(error)
            if step.verb not in ("command", "write"):
                self.step_ended[key] = time.monotonic()

            if not self.job.reference:
                self.result.observations[part.name, index] = Observation(got, self._entry(part, step))
                continue
            expected = self.job.reference.observations[part.name, index]
            if got != expected.outcome and EXCUSED not in (got, expected.outcome) and key not in self.diverged:
                earlier, current = steps.user.sightings[:seen], steps.user.sightings[seen:]
                time.sleep(self.scenario.lag)
                entry = self._entry(part, step)
                self._report(Difference(part, step, expected.outcome, got, expected.entry, entry, earlier, current))

    def _report(self, difference: Difference) -> None:
        part, step = difference.part, difference.step
        accepted = difference.accepted_as()
        if step.verb != "command" and (not difference.entry or difference.entry != difference.expected_entry):
            self.diverged.add((part.name, step.user))

        history = self.events.history
        processes = [sighting.process for sighting in difference.earlier[-1:] + difference.current]
        text = " | ".join([
            f"{part} | {step} | {difference.expected} => {difference.got}",
            f"entry {difference.expected_entry} => {difference.entry}",
            f"served by {' '.join(process for process, _ in itertools.groupby(processes)) or 'none'}",
            f"{self.scenario} | events {', '.join(history) or 'none'}{' (now)' * bool(history and step.phase % 3 == EVENT)}",
            f"{part.name} phase {step.phase} user {step.user} at {time.strftime('%T')}",
        ])
        cause = accepted or f"{part.feature} {'responds differently' if step.verb == 'command' else difference.direction}"
        self.result.findings.append(Finding(part.seed, cause, bool(accepted), difference.direction == "admits", text))

    def _entry(self, part: Part, step: Step) -> dict[str, int]:
        if not part.has_entry_per_user or step.user == OPERATOR:
            return {}
        text = self.nodes.command(self.nodes.holder(), f"show table {part.name} key {part.address(step.user)}") or ""
        values = re.findall(r"(\w+)(?:\(\d+\))?=(\d+)", text)
        return {name: int(value) for name, value in values if name not in ("key", "use", "exp", "shard")}

    def _send_load(self) -> None:
        """Keeps a shared table busy with 50 requests a second, whose entries are created, updated and expire."""
        numbers = itertools.count()
        for turn in itertools.count():
            address = self.scenario.addresses[turn % len(self.scenario.addresses)]
            with contextlib.suppress(OSError), Connection(Http1(connect((address, LOAD_PORT), 1)), []) as connection:
                for number in itertools.islice(numbers, 25):
                    connection.request(f"/{number if number % 2 else number % 20}")
                    time.sleep(0.02)
            time.sleep(0.02)

    def _measure_stalls(self) -> None:
        """Measures how late a thread wakes. No proxy takes part, so a proxy's own stall does not count."""
        while True:
            due = time.monotonic() + 0.02
            sleep_until(due)
            self.result.longest_stall = max(self.result.longest_stall, time.monotonic() - due)


def start_session() -> None:
    """Makes Linux schedule the whole play as one group, so that the clients notice a lack of CPU that delays the proxies."""
    os.setsid()
    with contextlib.suppress(OSError):
        Path("/proc/self/autogroup").write_text(str(SESSION_NICENESS))


if __name__ == "__main__":
    start_session()
    sys.stdout.buffer.write(pickle.dumps(Play(pickle.load(sys.stdin.buffer)).run()))
    sys.stdout.flush()
    os._exit(0)  # clients and servers may still be running
