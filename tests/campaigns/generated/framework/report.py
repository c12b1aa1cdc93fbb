"""Prints results. Their labels are seeds or the names of examples."""
from collections import Counter, defaultdict

from .compare import Result, Verdict
from .generator import Difference, Generator

MAX_LABELS = 5
MAX_WIDTH = 300


def details(generator: Generator, result: Result) -> str:
    lines = [generator.describe(result.case), ""]
    lines += [f"! {marked(difference)}" for difference in result.unexplained]
    lines += [f"({cause.name}) {marked(difference)}" for difference, cause in result.explained]
    if result.uncompared:
        facts = ", ".join(f"{key.layer} {key.name} @{key.place}" for key in result.uncompared)
        lines.append(f"not compared ({len(result.uncompared)}): {facts[:MAX_WIDTH]}")
    return "\n".join(lines) + "\n"


def marked(difference: Difference) -> str:
    return f"[{difference.admission.value}] {difference}" if difference.admission else str(difference)


def heading(generator: Generator, result: Result) -> str:
    symptom = generator.symptom(result.unexplained[0])
    if result.verdict is Verdict.DIFFERS:
        return f"unexplained: {symptom}"
    return f"unstable in {'the oracle' if result.oracle_varies else 'lb'}: {symptom}"


def print_groups(generator: Generator, results: dict[str, Result]) -> None:
    """Lists the cases by known cause, and by their first unexplained symptom."""
    groups = defaultdict(list)
    samples = {}
    for label, result in results.items():
        for name in {f"{cause.kind}: {cause.name}" for _, cause in result.explained}:
            groups[name].append(label)
        if result.verdict is Verdict.UNPLAYABLE:
            groups["unplayable"].append(label)
        if result.verdict is Verdict.PARTIAL:
            extent = "the remainder agrees" if result.remainder_agrees else "no remainder was compared in full"
            groups[f"compared in part: {extent}"].append(label)
        if result.unexplained:
            name = heading(generator, result)
            groups[name].append(label)
            samples.setdefault(name, marked(result.unexplained[0]))

    for name, labels in sorted(groups.items()):
        print_group(name, labels)
        if name in samples:
            print(f"        {samples[name][:MAX_WIDTH]}")


def print_group(name: str, labels: list[str]) -> None:
    print(f"{len(labels):5} {name} ({' '.join(labels[:MAX_LABELS])})")


def print_admissions(results: dict[str, Result]) -> None:
    """Lists the cases in which the programs admit different clients, even if the cause is accepted."""
    groups = defaultdict(list)
    for label, result in results.items():
        status = "unexplained" if result.verdict is Verdict.DIFFERS else "unstable"
        causes = [(one, status) for one in result.unexplained]
        causes += [(one, f"{cause.kind}: {cause.name}") for one, cause in result.explained]
        for name in {f"{one.admission.value}, {cause}" for one, cause in causes if one.admission}:
            groups[name].append(label)

    if groups:
        print("Differences in who is admitted:")
    for name, labels in sorted(groups.items()):
        print_group(name, labels)


def area(generator: Generator, layer: str) -> str:
    if layer == "invariant":
        return "invariants"
    return "what clients and servers receive" if layer in generator.traffic_layers else "logs, counters and the rest"


def print_summary(generator: Generator, results: list[Result], noun: str) -> None:
    unexplained = Counter()
    still_open = Counter()
    for result in results:
        if result.verdict is Verdict.DIFFERS:
            unexplained.update({area(generator, one.key.layer) for one in result.unexplained})
        still_open.update({area(generator, one.key.layer) for one, cause in result.explained if cause.kind == "open"})
    for name in dict.fromkeys(area(generator, layer) for layer in ("invariant", *generator.traffic_layers, "")):
        print(f"{name}: {unexplained[name]} unexplained, {still_open[name]} open")

    verdicts = Counter(result.verdict for result in results)
    print(", ".join(f"{verdicts[verdict]} {verdict.value}" for verdict in Verdict if verdict is not Verdict.AGREES))
    accepted = sum(result.verdict is Verdict.AGREES and bool(result.explained) for result in results)
    print(f"{verdicts[Verdict.AGREES]} of {len(results)} {noun} agree, {accepted} of them with accepted differences")
