"""Plays one history on fresh machines. Reads a `Job` from standard input, and writes its `Result`."""

import itertools
import math
import pickle
import shutil
import subprocess
import sys
import time

import formats
from histories import START, History, Kind, Step
from job import Job, Result
from lab.cluster import CLUSTER_PORT, CONFIG, WORK, Cluster, Failure, Node, differences, fetch, wait
from lab.waits import sleep_until
from model import Values

# The pause in which a step's effect reaches the Raft log, before the nodes are compared.
QUIET_SECONDS = 0.3
# The usual durations of the steps on an idle machine. A timer must last for the steps up to the next `wait`.
STEP_SECONDS = dict.fromkeys(Kind, 0.5) | {
    Kind.EDIT: 0.7, Kind.CATCH_UP: 1, Kind.PUSH: 2.5, Kind.ROLLBACK: 2.5, Kind.START: 2.5, Kind.REPLACE: 3.5, Kind.STOP_ALL: 3.5,
}
SAFETY_FACTOR = 1.5
SAFETY_SECONDS = 2
# The time after a deadline in which a cancelled timer would wrongly act.
EXPIRY_SECONDS = 1.5


class Play:
    def __init__(self, job: Job) -> None:
        self.job = job
        self.steps = History(job.seed, job.size).draw(job.length)
        self.cluster = Cluster(job.program, job.size, formats.SERVER_ADDRESSES)
        nodes = range(job.size)
        # The step before the current one.
        self.last = Step(Kind.START, list(nodes), {}, [START] * job.size, dict.fromkeys(nodes, START))
        # The bounds of the deadlines of all timers since the last `wait`.
        self.first_deadline = math.inf
        self.last_deadline = 0.0
        # The duration of the steps so far, and what it would be on an idle machine.
        self.actual_seconds = 0.0
        self.usual_seconds = STEP_SECONDS[Kind.START]
        # The stopped nodes that have missed a push or a rollback.
        self.missed_version: set[Node] = set()

    def run(self) -> Result:
        started = time.monotonic()
        label = "the first start"
        try:
            for node in self.cluster.nodes:
                self.write(node, START)
            self.cluster.start(*self.cluster.nodes)
            self.compare(self.last)
            self.actual_seconds = time.monotonic() - started
            for index, step in enumerate(self.steps):
                label = f"step {index + 1} ({step})"
                self.note(f"{time.monotonic() - started:5.1f} s: {label}")
                self.take(step, self.steps[index:])
        except (Failure, OSError, subprocess.SubprocessError) as error:
            result = Result(f"{label}: {' '.join(str(error).split())}", time.monotonic() > self.first_deadline)
            self.note(result.difference)
            self.cluster.keep(self.job.keep)
            return result
        return Result()

    def take(self, step: Step, remaining: list[Step]) -> None:
        started = time.monotonic()
        self.apply(step, remaining)
        self.compare(step)
        if time.monotonic() > self.first_deadline:
            raise Failure("a timer has run out too early")
        self.last = step
        # These two steps mostly sleep.
        if step.kind not in (Kind.WAIT, Kind.MIRROR):
            self.actual_seconds += time.monotonic() - started
            self.usual_seconds += STEP_SECONDS[step.kind]

    def note(self, text: str) -> None:
        with (WORK / "steps.log").open("a") as log:
            print(text, file=log)
        for node in self.cluster.nodes:
            node.note(text)

    def write(self, node: Node, files: Values) -> None:
        node.write(formats.render(files, self.cluster.sections()))

    def apply(self, step: Step, remaining: list[Step]) -> None:
        if step.kind is Kind.WAIT:
            sleep_until(self.last_deadline + EXPIRY_SECONDS)
            self.first_deadline = math.inf
        elif step.kind is Kind.STOP_ALL:
            self.cluster.stop(*self.cluster.nodes)
            self.cluster.start(*self.cluster.nodes)
        elif step.kind is Kind.TIMED:
            seconds = self.lifetime(remaining)
            self.first_deadline = min(self.first_deadline, time.monotonic() + seconds)
            self.send(step, "--for", f"{seconds}s")
            self.last_deadline = max(self.last_deadline, time.monotonic() + seconds)
        else:
            for number in step.nodes:
                self.apply_to(self.cluster.nodes[number], step, step.files[number])

    def apply_to(self, node: Node, step: Step, files: Values) -> None:
        cluster = self.cluster
        match step.kind:
            case Kind.COMMAND:
                self.send(step)
            case Kind.RULE:
                fetch((node.address, formats.PORT), [formats.rule_path(*next(iter(step.changes.items())))])
            case Kind.MIRROR:
                self.write(node, files)
                self.send(step)
                time.sleep(self.job.mirror_delay)
            case Kind.EDIT | Kind.CATCH_UP:
                self.write(node, files)
                node.reload()
            case Kind.PUSH:
                self.write(node, files)
                node.run("cluster", "push", "--watch", "1", CONFIG)
            case Kind.ROLLBACK:
                node.run("cluster", "rollback", "--watch", "1")
            case Kind.STOP:
                cluster.stop(node)
            case Kind.START if node in self.missed_version:
                # The model has no merge, so the node installs the version before it gets any later edit.
                self.missed_version.remove(node)
                cluster.start(node)
                if step.changes:
                    cluster.settle()
                    self.write(node, files)
                    node.reload()
            case Kind.START:
                self.write(node, files)
                cluster.start(node)
            case Kind.REPLACE:
                cluster.stop(node)
                cluster.settle()
                member = cluster.running()[0]
                shutil.rmtree(node.directory / "data")
                self.write(node, step.newest)
                cluster.start(node)
                member.run("cluster", "add-node", node.name, f"{node.address}:{CLUSTER_PORT}")
        if step.kind in (Kind.PUSH, Kind.ROLLBACK):
            self.missed_version |= set(cluster.nodes) - set(cluster.running())

    def send(self, step: Step, *options: str) -> None:
        key, value = next(iter(step.changes.items()))
        number = step.nodes[0]
        self.cluster.nodes[number].run("ctl", *options, formats.command(key, value, self.last.in_force[number]))

    def lifetime(self, remaining: list[Step]) -> int:
        """Returns the seconds for which a timer must run, so that it ends in the next `wait`."""
        kinds = [step.kind for step in itertools.takewhile(lambda step: step.kind is not Kind.WAIT, remaining)]
        slowdown = max(1, self.actual_seconds / self.usual_seconds)
        seconds = SAFETY_SECONDS + SAFETY_FACTOR * slowdown * sum(STEP_SECONDS[kind] for kind in kinds)
        return math.ceil(self.job.pace * seconds + self.job.mirror_delay * kinds.count(Kind.MIRROR))

    def compare(self, step: Step) -> None:
        def check() -> None:
            found = []
            for number, values in step.in_force.items():
                node = self.cluster.nodes[number]
                name = node.name + " (outdated)" * (number in step.outdated)
                found += differences(name, formats.observed(node), formats.expected(values))
            if found:
                raise Failure("; ".join(found))

        time.sleep(QUIET_SECONDS)
        self.cluster.settle()
        wait(check, self.job.timeout)


if __name__ == "__main__":
    sys.stdout.buffer.write(pickle.dumps(Play(pickle.load(sys.stdin.buffer)).run()))
