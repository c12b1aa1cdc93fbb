"""Compares lb's status and trials with what clients received, on generated sites and faults. See README.md."""
import argparse
import logging
import os
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import config
import isolation
import scenario
import verdicts
from lab.processes import executable
from play import Setup
from records import Record
from scenario import Scenario
from verdicts import FIGURES, Verdict

COLUMNS = {verdicts.NAMED: "named", verdicts.QUIET: "quiet", verdicts.OUTAGE: "outage", verdicts.UNDONE: "undone", verdicts.KEPT: "kept"}
TIMELINE_STEP_SECONDS = 2


@dataclass(frozen=True)
class Result:
    scenario: Scenario
    obstacle: str | None
    verdicts: list[Verdict]

    @property
    def agrees(self) -> bool:
        return not self.obstacle and all(verdict.agrees for verdict in self.verdicts)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--lb", type=executable, default=os.environ.get("LB_PROGRAM"), help="default: $LB_PROGRAM")
    add("--first", type=int, default=0, help="the first seed")
    add("--seeds", type=int, default=30, help="the number of seeds")
    add("--seed", type=int, nargs="+", help="play these seeds instead")
    add("--jobs", type=int, default=30, help="the number of seeds that run at a time")
    add("--plays", type=int, default=1, help="play a seed up to this many times, until it agrees")
    add("--rollback-on", default="lockout", metavar="LEVEL", help="the level of the trials (default: lockout); 'default' passes none")
    add("--verbose", action="store_true", help="also print each seed's timeline, and the verdicts that agree")
    add("--show", action="store_true", help="print the seeds instead of playing them; with --verbose, also their configurations")
    add("--keep", type=Path, metavar="DIRECTORY", help="keep each seed's files, log and timeline")
    options = parser.parse_args()
    if not (options.lb or options.show):
        parser.error("--lb is required")
    return options


def timeline(record: Record) -> str:
    outcomes: dict[int, Counter[str]] = defaultdict(Counter)
    for attempt in record.attempts:
        outcomes[int(attempt.end // TIMELINE_STEP_SECONDS + 1) * TIMELINE_STEP_SECONDS][attempt.outcome] += 1
    events = [(float(end), "clients: " + ", ".join(f"{count} {name}" for name, count in counts.items())) for end, counts in outcomes.items()]

    previous = None
    for reading in record.readings:
        if reading.problems != previous:
            events.append((reading.time, "status: " + ("; ".join(f"{each}: {each.text}" for each in sorted(reading.problems)) or "OK")))
        previous = reading.problems
    events.append((record.first_change, "the fault begins, if there is one"))
    if record.trial:
        events.append((record.trial.end, f"trial: {record.trial.output}"))
        if record.trial.is_undone:
            events.append((record.lasting_change, "the edit is pushed again, without a trial"))
    return "".join(f"{moment:7.1f} {text}\n" for moment, text in sorted(events))


def report(drawn: Scenario, record: Record, options: argparse.Namespace) -> Result:
    obstacle = verdicts.obstacle(drawn, record)
    result = Result(drawn, obstacle, [] if obstacle else verdicts.judge(drawn, record))
    if options.keep:
        (options.keep / str(drawn.seed) / "timeline.txt").write_text(f"{drawn}\n{timeline(record)}")

    if options.verbose:
        print(f"\nseed {drawn.seed}: {drawn}\n{timeline(record)}", end="")
        for verdict in result.verdicts:
            print(f"{'agrees' if verdict.agrees else 'DIFFERS'}: {verdict.figure}: {verdict.text}")
    if obstacle:
        print(f"seed {drawn.seed}: inconclusive: {drawn} | {obstacle}", flush=True)
    elif not result.agrees:
        print(f"seed {drawn.seed}: {drawn} | {' | '.join(each.text for each in result.verdicts if not each.agrees)}", flush=True)
    return result


def tally(results: list[Result], figure: str) -> list[bool]:
    return [verdict.agrees for result in results for verdict in result.verdicts if verdict.figure == figure]


def print_breakdown(title: str, results: list[Result], key: Callable[[Scenario], str]) -> None:
    print(f"\n{title:14}" + "".join(f"{column:>9}" for column in COLUMNS.values()))
    for name in sorted({key(result.scenario) for result in results}):
        members = [result for result in results if key(result.scenario) == name]
        tallies = [tally(members, figure) for figure in COLUMNS]
        print(f"{name:14}" + "".join(f"{f'{sum(each)}/{len(each)}' if each else '-':>9}" for each in tallies))


def summarise(results: list[Result]) -> None:
    print_breakdown("protocol", results, lambda drawn: drawn.site.protocol)
    print_breakdown("habit", results, lambda drawn: drawn.site.habit)
    print_breakdown("fault", results, lambda drawn: drawn.kind)
    print_breakdown("begins", results, lambda drawn: "at the start" if drawn.is_from_start else "later")

    print()
    for figure in FIGURES:
        agreements = tally(results, figure)
        share = f"{100 * sum(agreements) / len(agreements):5.1f} %" if agreements else "      -"
        print(f"{share} {sum(agreements):4} of {len(agreements):<4} {figure}")
    undecided = sum(len(result.verdicts) == 1 for result in results)
    print(f"{undecided} seeds have no verdict on their traffic, because too few clients failed")
    obstacles = Counter(result.obstacle.partition(":")[0] for result in results if result.obstacle)
    print(f"{obstacles.total()} seeds are inconclusive" + "".join(f"; in {count}, {cause}" for cause, count in obstacles.items()))
    print(f"{sum(result.agrees for result in results)} of {len(results)} seeds agree")


def main() -> int:
    options = parse_options()
    scenarios = [scenario.draw(seed) for seed in sorted(set(options.seed or range(options.first, options.first + options.seeds)))]
    if options.show:
        for drawn in scenarios:
            print(f"seed {drawn.seed}: {drawn}")
            if options.verbose:
                print(f"{drawn.site}\n{drawn.fault}\n{config.render(drawn, is_edited=True)}")
        return 0

    logging.disable(logging.WARNING)  # aioquic and asyncio warn about the ways in which connections end
    setup = Setup(options.lb, None if options.rollback_on == "default" else options.rollback_on)
    start = time.monotonic()
    results: dict[int, Result] = {}
    for _ in range(options.plays):
        for drawn, record in isolation.play_all(scenarios, setup, options.jobs, options.keep):
            results[drawn.seed] = report(drawn, record, options)
        scenarios = [drawn for drawn in scenarios if not results[drawn.seed].agrees]

    usage = os.times()
    print(f"\n{time.monotonic() - start:.0f} s, and {usage.children_user + usage.children_system:.0f} s of CPU time")
    summarise(list(results.values()))
    return 1 if scenarios else 0
