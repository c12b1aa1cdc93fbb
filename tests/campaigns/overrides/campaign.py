"""Compares what clients get from every node with the model of runtime overrides, after each step of random histories."""

import argparse
import pickle
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import replace
from pathlib import Path

from histories import History
from job import Job, Result
from lab.namespaces import contained
from lab.processes import executable

# Each play of a history after a late one doubles the timers.
MAX_PLAYS = 4
START_INTERVAL_SECONDS = 0.5


def play(job: Job) -> Result:
    command = contained(sys.executable, "-B", str(Path(__file__).with_name("play.py")))
    # Linux shares the CPUs between sessions, so one for all plays would stall them beside a compiler.
    process = subprocess.run(command, input=pickle.dumps(job), stdout=subprocess.PIPE, start_new_session=True)
    result: Result = Result("the harness has crashed") if process.returncode else pickle.loads(process.stdout)
    return result


def check(job: Job, delay: float) -> tuple[bool, str]:
    """Returns whether lb agrees with the model, and a line that describes the result."""
    time.sleep(delay)
    started = time.monotonic()
    for count in range(1, MAX_PLAYS + 1):
        result = play(job)
        if not result.is_late:
            break
        # The logs of a late play stay, because a race that the next play misses may have delayed it.
        job = replace(job, pace=2 * job.pace, keep=job.keep.with_name(f"seed-{job.seed}-play-{count + 1}"))

    effort = f"{time.monotonic() - started:.0f} s" + f", {count} plays" * (count > 1)
    verdict = "is undecided" if result.is_late else "differs" if result.difference else "agrees"
    return not result.difference, f"seed {job.seed} {verdict} ({effort})" + f" at {result.difference}" * bool(result.difference)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("program", type=executable, help="the path of lb")
    add("--count", type=int, default=1, help="the number of histories")
    add("--first", type=int, default=0, help="the first seed")
    add("--seed", type=int, nargs="+", help="play these seeds instead")
    add("--steps", type=int, default=14, help="the length of a history, before all nodes catch up and all timers end")
    add("--nodes", type=int, choices=[1, 3], default=3, help="1 is a machine without a cluster")
    add("--jobs", type=int, default=1, help="histories at a time; each mostly waits")
    add("--timeout", type=float, default=5, help="seconds for which a difference must last")
    add("--mirror-delay", type=float, default=4, help="seconds in which lb notices that a list's file has a command's entry")
    add("--pace", type=float, default=1, help="the factor for the timers; raise it if many histories need several plays")
    add("--keep", type=Path, metavar="DIRECTORY", help="where the logs of failing histories go; the default is a new directory")
    add("--show", action="store_true", help="print the steps instead of playing them")
    return parser.parse_args()


def main() -> int:
    options = parse_options()
    seeds = options.seed or range(options.first, options.first + options.count)
    if options.show:
        for seed in seeds:
            print(f"seed {seed}:", *History(seed, options.nodes).draw(options.steps), sep="\n    ")
        return 0

    keep = (options.keep or Path(tempfile.mkdtemp(prefix="lb-overrides."))).absolute()
    agreeing = 0
    # The plays end with this process. An exception would wait for them.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    with ThreadPoolExecutor(options.jobs) as pool:
        futures = []
        for index, seed in enumerate(seeds):
            job = Job(options.program, seed, options.steps, options.nodes, options.timeout, options.mirror_delay, options.pace,
                      keep / f"seed-{seed}")
            futures.append(pool.submit(check, job, START_INTERVAL_SECONDS * index if index < options.jobs else 0))
        for future in as_completed(futures):
            agrees, line = future.result()
            agreeing += agrees
            print(line, flush=True)

    if any(keep.glob("seed-*")):
        print(f"The logs are in {keep}")
    elif not options.keep:
        keep.rmdir()
    print(f"{agreeing} of {len(seeds)} agree")
    return 0 if agreeing == len(seeds) else 1
