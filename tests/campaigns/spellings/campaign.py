"""Sends other spellings of protected requests, and harmless requests, through lb to real applications. See README.md."""
import argparse
import os
import sys
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field

import proxies
import sites
import verdicts
from applications import RECIPES, Applications
from lab import TARGET
from lab.processes import executable, scratch_directory
from protections import PROTECTIONS
from proxies import Recorder
from sites import Site
from verdicts import AMBIGUOUS_KINDS, Verdict

SITES_PER_PROCESS = 56


@dataclass
class Results:
    spellings: list[Verdict] = field(default_factory=list)
    harmless: list[Verdict] = field(default_factory=list)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--lb", type=executable, default=os.environ.get("LB_PROGRAM"), help="lb or HAProxy (default: $LB_PROGRAM)")
    add("--haproxy", type=executable, default=str(TARGET / "oracle/bin/haproxy"), help="the reference for harmless requests")
    add("--first", type=int, default=0, help="the first seed")
    add("--seeds", type=int, default=len(PROTECTIONS), help="the number of seeds (default: one for each protection)")
    add("--applications", nargs="+", choices=RECIPES, help="use only these, and fail if one is missing")
    add("--verbose", action="store_true", help="also print the wrong requests that are expected")
    options = parser.parse_args()
    if not options.lb:
        parser.error("--lb is required")
    return options


def play(batch: list[Site], options: argparse.Namespace, recorder: Recorder, applications: Applications, results: Results) -> None:
    with proxies.running(options.lb, batch, recorder) as lb:
        for site in batch:
            for request in site.spellings:
                if verdict := verdicts.judge_spelling(site, request, lb.forward(site, request), applications):
                    results.spellings.append(verdict)
        harmless = [(site, request, lb.forward(site, request)) for site in batch for request in site.harmless]

    with proxies.running(options.haproxy, batch, recorder) as haproxy:
        for site, request, forwarded in harmless:
            # A request that the file refuses as it is written does not count.
            if reference := haproxy.forward(site, request):
                results.harmless.append(verdicts.judge_harmless(site, request, forwarded, reference))


def wrong(judged: list[Verdict]) -> list[Verdict]:
    return [verdict for verdict in judged if verdict.fault]


def print_breakdown(title: str, judged: list[Verdict], key: Callable[[Verdict], str]) -> None:
    totals = Counter(map(key, judged))
    faults = Counter(map(key, wrong(judged)))
    print(f"wrong by {title}:", ", ".join(f"{name} {faults[name]}/{total}" for name, total in sorted(totals.items())))


def print_figure(count: int, total: int, text: str) -> None:
    print(f"{100 * count / max(total, 1):5.1f} % {count:6} of {total:<6} {text}")


def kind(verdict: Verdict) -> str:
    kinds = verdict.request.kinds
    return kinds[0] if len(kinds) == 1 else "combined"


def report(results: Results, is_verbose: bool) -> bool:
    """Prints the results, and returns whether every wrong request is expected."""
    judged = results.spellings + results.harmless
    faults = wrong(judged)
    for verdict in faults:
        if not verdict.expected_group:
            print(f"UNEXPECTED: {verdict}")
        elif is_verbose:
            print(f"expected ({verdict.expected_group}): {verdict}")

    print_breakdown("protection", results.spellings, lambda verdict: verdict.site.protection.name)
    print_breakdown("spelling", results.spellings, kind)
    print_breakdown("harmless kind", results.harmless, kind)
    groups = Counter(verdict.expected_group for verdict in faults if verdict.expected_group)
    print("expected:", ", ".join(f"{name} {count}" for name, count in sorted(groups.items())) or "none")

    unambiguous = [verdict for verdict in results.harmless if kind(verdict) not in AMBIGUOUS_KINDS]
    print()
    print_figure(len(judged) - len(faults), len(judged), "requests are right")
    print_figure(len(wrong(results.spellings)), len(results.spellings), "spellings reach the protected resource")
    print_figure(len(wrong(unambiguous)), len(unambiguous), f"harmless requests break, other than {' and '.join(AMBIGUOUS_KINDS)}")
    print(f"{len(faults) - groups.total()} wrong requests are unexpected")
    return len(faults) == groups.total()


def main() -> int:
    options = parse_options()
    drawn = [sites.draw(seed) for seed in range(options.first, options.first + options.seeds)]
    results = Results()
    with scratch_directory(), ExitStack() as stack:
        applications = Applications(options.applications or RECIPES, stack)
        for name, reason in applications.missing.items():
            print(f"{name} is missing: {reason}", file=sys.stderr)
        if not applications.ports or (options.applications and applications.missing):
            return 2
        print("applications:", *applications.ports, flush=True)

        recorder = Recorder()
        for start in range(0, len(drawn), SITES_PER_PROCESS):
            play(drawn[start:start + SITES_PER_PROCESS], options, recorder, applications, results)
    return 0 if report(results, options.verbose) else 1
