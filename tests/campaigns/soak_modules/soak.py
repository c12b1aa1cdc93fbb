"""Runs a three-node cluster with every module in use through reloads, pushes, moves and crashes.

Fails if a request fails outside a crash, if a module shows no effect in a round, or if a node's resources grow.
"""

import argparse
import contextlib
import os
import shutil
import sys
import tempfile
import time
import traceback
from pathlib import Path

import counterparts
from cluster import create_lan, wait_for
from lab import ROOT
from probes import PROBES
from resources import MIN_ROUNDS, Resources
from rounds import Rounds
from traffic import Traffic, log

# Seconds before each sample, in which draining connections and the standbys' idle server connections close.
REST = 25


def soak(seconds: float, rate: float) -> list[str]:
    """Returns the problems that the run has found."""
    rounds, resources, problems = Rounds(), Resources(), []
    traffic, begin = Traffic(rate), time.monotonic()
    try:
        rounds.warm_up()
        while rounds.number < MIN_ROUNDS or time.monotonic() < begin + seconds:
            rounds.play(traffic)
            played = time.monotonic()
            time.sleep(REST)
            for name in PROBES:
                wait_for(f"an effect of {name}", lambda: traffic.last_proof[name] > played)
            for node in rounds.nodes:
                log(resources.sample(node))
    except (Exception, KeyboardInterrupt):
        problems.append(traceback.format_exc())
    traffic.stop()
    print(f"\n{rounds.number} rounds in {time.monotonic() - begin:.0f} s")
    for event, count in sorted(rounds.events.items()):
        print(f"{count:6} {event}")
    problems += [f"{path} reports a panic" for path in Path().glob("lb?.log") if b"panicked" in path.read_bytes()]
    for node in rounds.nodes:
        node.crash_machine()
    return problems + traffic.report() + resources.report()


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/campaigns/soak_modules/run", description=__doc__)
    parser.add_argument("lb", type=Path, help="the binary to test")
    parser.add_argument("seconds", type=float, help=f"the duration; at least {MIN_ROUNDS} rounds of about a minute run")
    parser.add_argument("--rate", type=float, default=15, help="probes per second, in total (default: 15)")
    options = parser.parse_args()
    if not options.lb.is_file() or options.rate <= 0:
        parser.error("lb must be a file, and the rate must be positive")
    modules = {path.name for path in (ROOT / "lb-core/modules").iterdir() if path.is_dir()}
    if missing := modules - PROBES.keys():
        sys.exit(f"no traffic for {', '.join(sorted(missing))}: add a probe to tests/campaigns/soak_modules/probes.py")

    directory = Path(tempfile.mkdtemp(prefix="lb-soak-"))
    log(f"logs and data are in {directory}, which remains after a failure")
    for name in ("lb-a", "lb-b"):
        shutil.copy(options.lb, directory / name)
    os.chdir(directory)
    create_lan()
    with contextlib.ExitStack() as stack:
        counterparts.start_all(stack)
        problems = soak(options.seconds, options.rate)
    if problems:
        sys.exit("\n".join(f"FAILED: {problem}" for problem in problems))
    shutil.rmtree(directory)
    print("\npassed")


if __name__ == "__main__":
    main()
