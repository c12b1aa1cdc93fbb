"""Plays the same histories on one undisturbed HAProxy and on a cluster in which things happen. See README.md."""
import argparse
import os
from collections import defaultdict
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from dataclasses import replace
from pathlib import Path

import config
import parts
import scenario
from config import Kind
from job import Job, Result
from lab.processes import executable
from scenario import GROUP_SIZE, Scenario

STALL_SECONDS = 0.25  # a longer stall of the machine can cause differences
MAX_STALLED_PLAYS = 3
UNDECIDED_STATUS = 3


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--haproxy", type=executable, default=os.environ.get("HAPROXY_PROGRAM", "haproxy"), help="default: $HAPROXY_PROGRAM")
    add("--lb", type=executable, default=os.environ.get("LB_PROGRAM"), help="default: $LB_PROGRAM")
    add("--first", type=int, default=0, help="the first seed")
    add("--seeds", type=int, default=40, help="the number of seeds")
    add("--seed", type=int, nargs="+", help="play these seeds instead")
    add("--jobs", type=int, default=1, help="the number of clusters that run at a time")
    add("--plays", type=int, default=1, help="a seed differs only if it differs in this many plays")
    add("--layout", choices=scenario.LAYOUT_WEIGHTS, help="use this layout for all seeds")
    add("--network", choices=scenario.NETWORK_WEIGHTS, help="use this network for all seeds")
    add("--from", dest="old", type=executable, metavar="OLD", help="the events are a rolling upgrade from this binary")
    add("--verbose", action="store_true", help="also print the accepted differences")
    add("--show", action="store_true", help="print the seeds' events, proxies and steps instead of playing them")
    add("--keep", type=Path, metavar="DIRECTORY", help="keep each group's files and logs")
    control = parser.add_mutually_exclusive_group().add_argument
    control("--calm", action="store_true", help="control: the cluster without events")
    control("--single", action="store_true", help="control: one undisturbed lb")
    control("--keepalived", action="store_true", help="anchor: HAProxys with keepalived and peers, instead of lb")

    options = parser.parse_args()
    if not (options.lb or options.keepalived or options.show):
        parser.error("--lb is required")
    if options.old and (options.calm or options.single or options.keepalived):
        parser.error("--from needs a cluster with events")
    return options


def show(drawn: Scenario, seeds: list[int]) -> None:
    print(f"group {drawn.group}: {drawn}")
    for number, event in enumerate(drawn.events):
        print(f"phase {3 * number + scenario.EVENT}: {event}")
    for part in (part for seed in seeds for part in parts.draw(drawn, seed)):
        print(f"\n# {part}\n{config.part_section(Kind.CLUSTER, part)}", end="")
        for step in sorted(part.steps, key=lambda step: step.phase):
            print(f"phase {step.phase} user {step.user}: {step}")


def differing(result: Result) -> set[int]:
    return {finding.seed for finding in result.findings if not finding.is_accepted}


def confirm(job: Job, reference: Job, recording: Future[Result], plays: int) -> Result:
    """Plays a group, and then again, on both sides, those of its seeds that differ. A play counts only without a stall."""
    recorded = recording.result()
    result = replace(job, reference=recorded).play()
    replayed = differing(result)
    stalled_plays = 0
    while seeds := differing(result):
        stall = max(recorded.longest_stall, result.longest_stall)
        if stall > STALL_SECONDS:
            stalled_plays += 1
        elif not (plays := plays - 1):
            break
        for finding in result.findings:
            if not finding.is_accepted:
                print(f"seed {finding.seed} is unconfirmed (longest stall {stall:.2f} s): {finding.cause}: {finding.text}", flush=True)

        kept = [finding for finding in result.findings if finding.seed not in seeds]
        if stalled_plays == MAX_STALLED_PLAYS:
            return replace(result, findings=kept, replayed=replayed, undecided=seeds)
        recorded = replace(reference, seeds=sorted(seeds)).play()
        result = replace(job, seeds=sorted(seeds), reference=recorded).play()
        result.findings += kept
    return replace(result, replayed=replayed)


def summarise(seeds_by_scenario: dict[Scenario, list[int]], results: list[Result]) -> bool:
    """Prints the totals, and returns whether no seed differs."""
    findings = [finding for result in results for finding in result.findings]
    by_cause: dict[str, set[int]] = defaultdict(set)
    for finding in findings:
        by_cause["accepted: " * finding.is_accepted + finding.cause].add(finding.seed)
    print()
    for cause, seeds in sorted(by_cause.items(), key=lambda item: -len(item[1])):
        print(f"{len(seeds):4} {cause} (seeds {' '.join(map(str, sorted(seeds)[:6]))})")

    if excused := [seconds for result in results for seconds in result.excused_after]:
        print(f"{len(excused)} connections ended with their node, the last after {max(excused):.1f} s")
    if stalls := [result.longest_stall for result in results if result.longest_stall > STALL_SECONDS]:
        print(f"the machine stalled {len(stalls)} of {len(results)} groups, for up to {max(stalls):.1f} s")

    if undecided := set().union(*(result.undecided for result in results)):
        print(f"the machine is too busy to decide seeds {' '.join(map(str, sorted(undecided)))}, which are not counted")

    failed = set().union(*map(differing, results))
    if recovered := set().union(*(result.replayed for result in results)) - failed - undecided:
        print(f"seeds {' '.join(map(str, sorted(recovered)))} agree only in a later play; a race may have caused the difference")
    by_layout: dict[str, set[int]] = defaultdict(set)
    for drawn, members in seeds_by_scenario.items():
        by_layout[drawn.layout].update(set(members) - undecided)
    print(", ".join(f"{layout} {len(seeds - failed)} of {len(seeds)}" for layout, seeds in sorted(by_layout.items())))

    admitted = {finding.seed for finding in findings if finding.admits and not finding.is_accepted}
    total = sum(map(len, by_layout.values()))
    print(f"a client was wrongly admitted in {len(admitted)} of {total} seeds")
    print(f"{total - len(failed)} of {total} seeds agree")
    return not failed


def play_all(options: argparse.Namespace, seeds_by_scenario: dict[Scenario, list[int]]) -> list[Result]:
    kind = Kind.KEEPALIVED if options.keepalived else Kind.SINGLE if options.single else Kind.CLUSTER
    program = options.haproxy if options.keepalived else options.lb
    # The references are played ahead. Each takes about half as long as a cluster.
    references = ThreadPoolExecutor(options.jobs // 2 + 1)
    clusters = ThreadPoolExecutor(options.jobs)
    futures = []
    for drawn, seeds in seeds_by_scenario.items():
        reference = Job(options.haproxy, Kind.SINGLE, drawn, seeds)
        job = replace(reference, program=program, kind=kind, is_calm=options.calm or options.single, old_program=options.old,
                      keep=options.keep and options.keep.absolute() / str(drawn.group * GROUP_SIZE))
        futures.append(clusters.submit(confirm, job, reference, references.submit(reference.play), options.plays))

    results = []
    try:
        for future in as_completed(futures):
            results.append(result := future.result())
            for finding in result.findings:
                if options.verbose or not finding.is_accepted:
                    print(f"seed {finding.seed}: {'accepted: ' * finding.is_accepted}{finding.cause}: {finding.text}", flush=True)
    finally:
        references.shutdown(wait=False, cancel_futures=True)
        clusters.shutdown(cancel_futures=True)
    return results


def main() -> int:
    options = parse_options()
    seeds_by_scenario: dict[Scenario, list[int]] = defaultdict(list)
    for seed in sorted(set(options.seed or range(options.first, options.first + options.seeds))):
        seeds_by_scenario[scenario.draw(seed // GROUP_SIZE, options.layout, options.network, bool(options.old))].append(seed)

    if options.show:
        for drawn, seeds in seeds_by_scenario.items():
            show(drawn, seeds)
        return 0

    results = play_all(options, seeds_by_scenario)
    if not summarise(seeds_by_scenario, results):
        return 1
    return UNDECIDED_STATUS if any(result.undecided for result in results) else 0
