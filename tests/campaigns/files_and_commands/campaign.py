"""Compares lb with a model of pushes, stores, rollbacks, edits and commands, after each step of random histories."""

import argparse
import contextlib
import queue
import random
import signal
import tempfile
import threading
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from nodes import TIMEOUT, Failure
from steps import Player
from writers import Writers

# Each job has three addresses in a /24 network.
MAX_JOBS = 80
# The number of commands whose output follows a failure. A cancelled trial has two.
REPORTED_CLIENTS = 2


@dataclass
class Disagreement:
    # The steps up to the first difference.
    steps: list[str]
    description: str
    output: str


class Campaign:
    def __init__(self, options: argparse.Namespace) -> None:
        self.options = options
        self.counts: Counter[str] = Counter()
        self.lock = threading.Lock()
        self.is_stopping = False
        self.free_jobs: queue.SimpleQueue[int] = queue.SimpleQueue()
        for job in range(options.jobs):
            self.free_jobs.put(job)

    def check_seed(self, seed: int) -> bool:
        """Returns whether lb agrees with the model, and prints the steps if not."""
        options = self.options
        size = options.nodes or random.Random(f"size {seed}").choice([1, 3])
        if options.replay:
            found = self.play(size, lambda _: [step.strip() for step in options.replay.split(";")])
        else:
            found = self.play(size, lambda player: Writers(seed, player, options.crashes).history(options.steps))
        if found is None:
            return not self.is_stopping
        self.report(f"seed {seed}", size, found)
        if options.shrink:
            self.report(f"seed {seed}, shrunk", size, self.shrink(size, found))
        return False

    def report(self, title: str, size: int, found: Disagreement) -> None:
        with self.lock:
            print(f"{title}: {found.description}\n--nodes {size} --replay '{'; '.join(found.steps)}'\n{found.output}", flush=True)

    def play(self, size: int, history: Callable[[Player], Iterable[str]]) -> Disagreement | None:
        if self.is_stopping:
            return None
        job = self.free_jobs.get()
        addresses = [f"{self.options.network}.{3 * job + number}" for number in range(1, size + 1)]
        with tempfile.TemporaryDirectory(prefix="lb-files.") as directory:
            player = Player(self.options.program.resolve(), Path(directory), addresses, self.options.timeout)
            played = []
            try:
                player.set_up()
                for step in history(player):
                    if self.is_stopping:
                        break
                    played.append(step)
                    player.apply(step)
            except (Failure, OSError) as failure:
                return Disagreement(played, str(failure), self.output(player))
            finally:
                player.tear_down()
                self.free_jobs.put(job)
                with self.lock:
                    self.counts += player.counts
        return None

    def output(self, player: Player) -> str:
        parts = [f"$ lb {' '.join(client.words)}\n{client.output()}" for client in player.clients[-REPORTED_CLIENTS:]]
        if running := player.model.running():
            with contextlib.suppress(OSError):
                parts.append("$ lb cluster history\n" + player.machine(running[0]).command("show cluster history"))
        if self.options.logs:
            parts += [f"{machine.log.name}:\n{machine.log.read_text(errors='replace')}" for machine in player.machines]
        return "".join(parts)

    def shrink(self, size: int, found: Disagreement) -> Disagreement:
        """Removes ever shorter runs of steps, as long as the history still fails."""
        length = len(found.steps) // 2
        while length > 0:
            end = len(found.steps) - 1
            while end > 0:
                start = max(0, end - length)
                shorter = found.steps[:start] + found.steps[end:]
                found = self.play(size, lambda _: shorter) or found
                end = min(start, len(found.steps) - 1)
            length //= 2
        return found

    def stop(self, *_: object) -> None:
        """Ends each history after its current step, so that no node is left running."""
        self.is_stopping = True


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="the path of lb")
    parser.add_argument("--count", type=int, default=1, help="the number of histories")
    parser.add_argument("--first", type=int, default=0, help="the first seed; alone, it replays that seed")
    parser.add_argument("--steps", type=int, default=40, help="the number of writers' turns in a history")
    parser.add_argument("--nodes", type=int, choices=[1, 3], help="the default depends on the seed")
    parser.add_argument("--crashes", type=float, default=0.05, metavar="SHARE", help="the changes during which a node is killed")
    parser.add_argument("--jobs", type=int, default=1, help=f"histories at a time, at most {MAX_JOBS}; each mostly waits for trials")
    parser.add_argument("--network", default="127.63.0", help="the first three bytes of the nodes' addresses")
    parser.add_argument("--timeout", type=float, default=TIMEOUT, help="seconds for which a difference must last")
    parser.add_argument("--replay", metavar="STEPS", help="play the steps that a failure has printed")
    parser.add_argument("--shrink", action="store_true", help="shorten each failing history")
    parser.add_argument("--logs", action="store_true", help="print the nodes' logs after a failure")
    options = parser.parse_args()
    if not 1 <= options.jobs <= MAX_JOBS:
        parser.error(f"--jobs must be from 1 to {MAX_JOBS}")
    if options.replay and not options.nodes:
        parser.error("--replay needs --nodes")
    return options


def main() -> int:
    options = parse_options()
    campaign = Campaign(options)
    signal.signal(signal.SIGINT, campaign.stop)
    signal.signal(signal.SIGTERM, campaign.stop)
    with ThreadPoolExecutor(options.jobs) as pool:
        results = list(pool.map(campaign.check_seed, range(options.first, options.first + options.count)))
    print(", ".join(f"{name}: {count}" for name, count in sorted(campaign.counts.items())))
    print(f"{sum(results)} of {len(results)} histories agree with the model")
    return 0 if all(results) else 1
