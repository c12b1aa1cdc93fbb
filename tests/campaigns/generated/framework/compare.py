"""Decides whether two programs agree on a case."""
from dataclasses import dataclass, field, replace
from enum import Enum

from .accepted import Cause
from .generator import Case, Difference, Facts, Generator, Key, Program
from .plays import Plays, as_stored

MAX_REPAIRS = 20
MAX_REMAINDERS = 4


class Verdict(Enum):
    AGREES = "agree"
    PARTIAL = "are compared in part"
    OPEN = "have an open cause"
    DIFFERS = "differ without explanation"
    UNSTABLE = "are unstable"
    UNPLAYABLE = "are unplayable"


@dataclass
class Result:
    case: Case
    verdict: Verdict
    unexplained: list[Difference] = field(default_factory=list)
    explained: list[tuple[Difference, Cause]] = field(default_factory=list)
    # For an unstable case: whether the oracle has disagreed with itself on the first unexplained fact.
    oracle_varies: bool = False
    # The facts that were not played, or whose differences may follow from others.
    uncompared: list[Key] = field(default_factory=list)
    # Whether the case was played again without what causes its known differences, and then compared in full.
    remainder_agrees: bool = False


@dataclass
class Comparison:
    generator: Generator
    oracle: Program
    subject: Program
    plays: Plays
    causes: list[Cause]
    confirming_plays: int

    def repaired(self, cases: list[Case]) -> list[Case]:
        """Lets the generator replace the cases that the oracle refuses."""
        if type(self.generator).repair is Generator.repair:
            return cases  # The oracle need not play ahead of the subject.

        for _ in range(MAX_REPAIRS):
            self.plays.ensure([self.oracle], cases, 1)
            replacements = [self._replacement(case) for case in cases]
            if replacements == cases:
                break
            cases = replacements
        return cases

    def _replacement(self, case: Case) -> Case:
        expected = self.plays.of(self.oracle, case)
        if not expected or self.generator.is_valid(expected[0]):
            return case
        return as_stored(self.generator.repair(case, expected[0]) or case)

    def examine_with_remainders(self, cases: list[Case]) -> list[Result]:
        """Examines each case and, while known differences hide others, what remains of it without their causes."""
        results = self.examine(cases)
        latest = dict(enumerate(results))
        for _ in range(MAX_REMAINDERS):
            remainders = {index: case for index, result in latest.items() if (case := self._remainder(result))}
            latest = dict(zip(remainders, self.examine(list(remainders.values()))))
            for index, result in latest.items():
                results[index] = with_remainder(results[index], result)
        return results

    def _remainder(self, result: Result) -> Case | None:
        if result.unexplained or not result.uncompared:
            return None
        remainder = as_stored(self.generator.remainder(result.case, [one for one, _ in result.explained]))
        return None if remainder == result.case else remainder

    def examine(self, cases: list[Case], confirm: bool = True) -> list[Result]:
        """Plays each case on both programs, and with `confirm` again while an unexplained difference recurs."""
        results = {}
        pending = list(range(len(cases)))
        plays = self.confirming_plays if confirm else 1
        for times in range(1, plays + 1):
            self.plays.ensure([self.oracle, self.subject], [cases[index] for index in pending], times)
            for index in pending:
                results[index] = self._judge(cases[index], times)
            pending = [index for index in pending if results[index].verdict is Verdict.DIFFERS]
        return list(results.values())

    def _judge(self, case: Case, times: int) -> Result:
        expected = self.plays.of(self.oracle, case)[:times]
        got = self.plays.of(self.subject, case)[:times]
        if min(len(expected), len(got)) < times or not all(map(self.generator.is_valid, expected)):
            return Result(case, Verdict.UNPLAYABLE)

        result, *repeats = [self._compare(case, *pair) for pair in zip(expected, got)]
        if not result.unexplained:
            return result

        recurring = {one.key for one in result.unexplained if self._is_steady(one.key, expected)}
        for repeat in repeats:
            recurring &= {one.key for one in repeat.unexplained}
        if recurring:
            result.unexplained = [one for one in result.unexplained if one.key in recurring]
        else:
            result.verdict = Verdict.UNSTABLE
            result.oracle_varies = not self._is_steady(result.unexplained[0].key, expected)
        return result

    def _is_steady(self, key: Key, plays: list[Facts]) -> bool:
        return all(self.generator.alike(key, plays[0].get(key), facts.get(key)) for facts in plays[1:])

    def _compare(self, case: Case, expected: Facts, got: Facts) -> Result:
        """Compares one play of each program, and looks up the cause of each difference."""
        result = Result(case, Verdict.AGREES)
        differing = self._differences(expected, got)
        refined = self.generator.refine(case, differing, expected)
        kept = {difference.key for difference in refined}
        dropped = [difference.key for difference in differing if difference.key not in kept]
        result.uncompared = self.generator.uncompared(case, dropped, expected)

        differences = self._broken_invariants(expected, got) + refined
        case_text = self.generator.describe(case)
        all_differences = "\n".join(map(str, differences))
        for difference in differences:
            causes = (cause for cause in self.causes if cause.explains(difference, case_text, all_differences))
            if cause := next(causes, None):
                result.explained.append((difference, cause))
            else:
                result.unexplained.append(difference)

        if result.unexplained:
            result.verdict = Verdict.DIFFERS
        elif any(cause.kind == "open" for _, cause in result.explained):
            result.verdict = Verdict.OPEN
        elif result.uncompared:
            result.verdict = Verdict.PARTIAL
        return result

    def _broken_invariants(self, expected: Facts, got: Facts) -> list[Difference]:
        excused = expected if self.oracle.is_haproxy else {}
        return [Difference(key, None, got[key]) for key in got if key.layer == "invariant" and key not in excused]

    def _differences(self, expected: Facts, got: Facts) -> list[Difference]:
        return [
            Difference(key, expected.get(key), got.get(key))
            for key in expected | got
            if key.layer != "invariant" and not self.generator.alike(key, expected.get(key), got.get(key))
        ]


def with_remainder(whole: Result, remainder: Result) -> Result:
    """Combines two results. An unexplained difference is reported with the case that shows it."""
    explained = whole.explained + remainder.explained
    if remainder.unexplained:
        return replace(remainder, explained=explained)

    verdict = Verdict.OPEN if remainder.verdict is Verdict.OPEN else whole.verdict
    return replace(whole, verdict=verdict, explained=explained, remainder_agrees=remainder.verdict is Verdict.AGREES)
