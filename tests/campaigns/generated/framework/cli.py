"""The command line of `run`."""
import argparse
import importlib
import json
import os
import re
import sys
from pathlib import Path

from lab import TARGET, namespaces
from lab.processes import executable, scratch_directory

from . import accepted, report
from .compare import Comparison, Result, Verdict
from .generator import Case, Generator, Program
from .plays import Plays, as_stored, chunks
from .shrink import shrink

SUITE = Path(__file__).resolve().parents[1]
EXIT_DIFFERS = 1
EXIT_INCONCLUSIVE = 3


def main() -> int:
    names = sorted({path.parent.name for path in SUITE.glob("*/__init__.py")} - {"framework", "lab"})
    if len(sys.argv) < 2 or sys.argv[1] not in names:
        sys.exit(f"usage: run {'|'.join(names)} [--help] [OPTION...]")
    generator_class = importlib.import_module(sys.argv[1]).GENERATOR
    options = parse_arguments(generator_class)

    namespaces.isolate()
    with scratch_directory():
        return run(generator_class(options), options)


def absolute(path: str) -> Path:
    return Path(path).absolute()


def parse_arguments(generator_class: type[Generator]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="Without --seeds or --case, plays the fixed seeds and the examples.")
    add = parser.add_argument
    add("generator")
    add("--haproxy", default=os.environ.get("HAPROXY_PROGRAM", "haproxy"), help="HAProxy 3.2 ($HAPROXY_PROGRAM)")
    add("--lb", default=os.environ.get("LB_PROGRAM", str(TARGET / "debug/lb")), help="lb ($LB_PROGRAM)")
    add("--first", type=int, default=0, metavar="N", help="the first seed")
    add("--seeds", type=int, metavar="N", help="the number of seeds")
    add("--case", type=absolute, nargs="+", metavar="FILE", help="play these stored cases")
    add("--variant", choices=generator_class.variants, default="", help="compare this way to run lb with plain lb")
    add("--plays", type=int, default=3, metavar="N", help="how often a difference must occur in a row")
    add("--show", action="store_true", help="print each case that has differences, with all of them")
    add("--facts", action="store_true", help="print every fact of both programs")
    add("--fail-fast", action="store_true", help="stop after the first batch with an unexplained difference")
    add("--shrink", nargs="?", const=".", metavar="REGEX", help="shrink an example of each matching symptom")
    add("--shrink-limit", type=int, default=150, metavar="N", help="the number of candidates for each example")
    add("--out", type=absolute, default=TARGET / "generated", metavar="DIR", help="where shrunk examples go")
    add("--keep", type=absolute, metavar="DIR", help="store facts there, and reuse those of an unchanged binary")
    add("--accepted", type=absolute, default=SUITE / "accepted.toml", metavar="FILE", help="the known causes")
    generator_class.add_arguments(parser)
    options = parser.parse_args()

    for name in ["lb"] if options.variant else ["lb", "haproxy"]:
        try:
            setattr(options, name, executable(getattr(options, name)))
        except argparse.ArgumentTypeError as error:
            parser.error(f"{error}: use --{name}")
    return options


def run(generator: Generator, options: argparse.Namespace) -> int:
    comparison = prepare(generator, options)
    results = examine(comparison, select_cases(generator, options), options)
    if options.shrink:
        write_examples(comparison, results, options)

    report.print_groups(generator, results)
    report.print_admissions(results)
    print(f"{sum(os.times()[:4]):.1f} CPU seconds")
    report.print_summary(generator, list(results.values()), "seeds" if options.seeds else "cases")

    verdicts = {result.verdict for result in results.values()}
    if Verdict.DIFFERS in verdicts:
        return EXIT_DIFFERS
    return 0 if verdicts & {Verdict.AGREES, Verdict.PARTIAL, Verdict.OPEN} else EXIT_INCONCLUSIVE


def prepare(generator: Generator, options: argparse.Namespace) -> Comparison:
    subject = Program(options.lb, is_haproxy=False, variant=options.variant)
    oracle = Program(options.lb, is_haproxy=False) if options.variant else Program(options.haproxy, is_haproxy=True)
    directory = options.keep / options.generator / options.variant if options.keep else None
    plays = Plays(generator, [oracle, subject], directory)
    causes = accepted.load(options.accepted, options.generator, options.variant)
    return Comparison(generator, oracle, subject, plays, causes, options.plays)


def select_cases(generator: Generator, options: argparse.Namespace) -> dict[str, Case]:
    files = options.case or []
    seeds = range(options.first, options.first + (options.seeds or 0))
    if not files and not seeds:
        files = sorted((SUITE / options.generator / "examples" / options.variant).glob("*.json"))
        seeds = generator.fixed_seeds

    cases = {path.name: json.loads(path.read_text()) for path in files}
    return cases | {str(seed): as_stored(generator.generate(seed)) for seed in seeds}


def examine(comparison: Comparison, cases: dict[str, Case], options: argparse.Namespace) -> dict[str, Result]:
    results = {}
    step = comparison.generator.batch_size if options.fail_fast else max(1, len(cases))
    for labels in chunks(list(cases), step):
        seeds = [label for label in labels if label.isdigit()]
        cases.update(zip(seeds, comparison.repaired([cases[seed] for seed in seeds])))
        results.update(zip(labels, comparison.examine_with_remainders([cases[label] for label in labels])))
        if any(results[label].verdict is Verdict.DIFFERS for label in labels):
            break

    for label, result in results.items():
        if options.facts or (options.show and (result.unexplained or result.explained)):
            print(f"== {label}\n{report.details(comparison.generator, result)}")
        if options.facts:
            print_facts(comparison, result.case)
    return results


def print_facts(comparison: Comparison, case: Case) -> None:
    for name, program in (("oracle", comparison.oracle), ("lb", comparison.subject)):
        for facts in comparison.plays.of(program, case)[:1]:
            for key, value in facts.items():
                print(f"{name}: {key.layer} {key.name}: {value} @{key.place}")


def write_examples(comparison: Comparison, results: dict[str, Result], options: argparse.Namespace) -> None:
    """Shrinks the first case with each symptom. A case stands only for its first symptom that matches."""
    generator = comparison.generator
    labels = {}
    for label, result in results.items():
        symptoms = [name for name in map(generator.symptom, result.unexplained) if re.search(options.shrink, name)]
        if symptoms and result.verdict is Verdict.DIFFERS:
            labels.setdefault(symptoms[0], label)

    options.out.mkdir(parents=True, exist_ok=True)
    examples = {symptom: results[label] for symptom, label in labels.items()}
    for symptom, result in shrink(comparison, examples, options.shrink_limit).items():
        stem = re.sub(r"\W+", "-", f"{options.generator} {labels[symptom]} {symptom}")[:100]
        path = options.out / f"{stem}.json"
        path.write_text(json.dumps(result.case, indent=1) + "\n")
        print(f"== {path}\n{report.details(generator, result)}")
