"""Tests of the verdicts and of shrinking, on programs that are only functions."""
import argparse
import unittest
from collections.abc import Callable
from dataclasses import replace

from . import Case, Difference, Facts, Generator, Key, Program, shorter
from .accepted import Cause
from .compare import Comparison, Result, Verdict
from .plays import Plays
from .shrink import shrink

ORACLE = Program("haproxy", is_haproxy=True)
SUBJECT = Program("lb", is_haproxy=False)
STATUS = Key("client", "0", "status")
SERVED = {STATUS: 200}
DENIED = {STATUS: 403}
BROKEN = SERVED | {Key("invariant", "", "order"): "wrong"}


class Fake(Generator):
    def __init__(self, oracle: Callable, subject: Callable) -> None:
        super().__init__(argparse.Namespace())
        self.programs = {ORACLE: oracle, SUBJECT: subject}

    def generate(self, seed):
        return list(range(seed))

    def play(self, program, cases):
        return [self.programs[program](case) for case in cases]

    def simpler(self, case, difference):
        return shorter(case)


class Stateful(Fake):
    """A generator whose cases are lists of requests, and whose comparison ends at the first difference."""

    def refine(self, case: Case, differences: list[Difference], expected: Facts) -> list[Difference]:
        return differences[:1]

    def remainder(self, case: Case, explained: list[Difference]) -> Case:
        places = {difference.key.place for difference in explained}
        return [request for place, request in enumerate(case) if str(place) not in places]


def comparison(generator: Fake, *causes: Cause) -> Comparison:
    plays = Plays(generator, [], None)
    return Comparison(generator, ORACLE, SUBJECT, plays, list(causes), confirming_plays=3)


def verdict(expected: list[Facts], got: list[Facts | None], *causes: Cause) -> Verdict:
    """Returns the verdict on a case whose successive plays have these facts."""
    generator = Fake(lambda _: expected.pop(0), lambda _: got.pop(0))
    [result] = comparison(generator, *causes).examine(["deny"])
    return result.verdict


def cause(kind: str, case: str) -> Cause:
    return Cause("fake", "name", kind, "reason", differences=["client status: 200 => 403"], case=[case])


def after_accepted_denials(statuses: list[int]) -> Result:
    """Returns the result if the oracle responds to every request with 200, and lb with these statuses."""
    def facts(case: list[int]) -> Facts:
        return {Key("client", str(place), "status"): status for place, status in enumerate(case)}

    generator = Stateful(lambda case: facts([200] * len(case)), facts)
    [result] = comparison(generator, cause("safer", "403")).examine_with_remainders([statuses])
    return result


class Tests(unittest.TestCase):
    def test_only_a_recurring_difference_counts(self):
        self.assertEqual(verdict([SERVED], [SERVED]), Verdict.AGREES)
        self.assertEqual(verdict([SERVED] * 3, [DENIED] * 3), Verdict.DIFFERS)
        self.assertEqual(verdict([SERVED] * 3, [DENIED, DENIED, SERVED]), Verdict.UNSTABLE)
        self.assertEqual(verdict([SERVED, {}], [DENIED] * 2), Verdict.UNSTABLE)

    def test_spoilt_plays_are_repeated_and_never_agree(self):
        self.assertEqual(verdict([SERVED], [None, SERVED]), Verdict.AGREES)
        self.assertEqual(verdict([SERVED], [None] * 3), Verdict.UNPLAYABLE)

    def test_an_invariant_binds_only_lb(self):
        self.assertEqual(verdict([SERVED] * 3, [BROKEN] * 3), Verdict.DIFFERS)
        self.assertEqual(verdict([BROKEN], [SERVED]), Verdict.AGREES)

    def test_a_cause_needs_all_its_patterns(self):
        self.assertEqual(verdict([SERVED], [DENIED], cause("safer", "deny")), Verdict.AGREES)
        self.assertEqual(verdict([SERVED], [DENIED], cause("open", "deny")), Verdict.OPEN)
        self.assertEqual(verdict([SERVED] * 3, [DENIED] * 3, cause("safer", "allow")), Verdict.DIFFERS)
        self.assertEqual(verdict([SERVED] * 3, [{}] * 3, cause("safer", "deny")), Verdict.DIFFERS)

    def test_a_cause_can_require_a_direction(self):
        higher = replace(cause("safer", "deny"), direction="higher")
        lower = replace(higher, direction="lower")
        self.assertEqual(verdict([SERVED], [DENIED], higher), Verdict.AGREES)
        self.assertEqual(verdict([SERVED] * 3, [DENIED] * 3, lower), Verdict.DIFFERS)

    def test_an_accepted_difference_hides_no_other(self) -> None:
        result = after_accepted_denials([403, 200, 403, 500])
        self.assertEqual(result.verdict, Verdict.DIFFERS)
        self.assertEqual(result.case, [200, 500])

    def test_a_case_agrees_only_if_all_of_it_was_compared(self) -> None:
        self.assertEqual(after_accepted_denials([403, 200]).verdict, Verdict.AGREES)
        for statuses, remainder_agrees in (([403, 403, 200], True), ([403] * 20, False)):
            result = after_accepted_denials(statuses)
            self.assertEqual(result.verdict, Verdict.PARTIAL)
            self.assertEqual(result.remainder_agrees, remainder_agrees)

    def test_shrinking_keeps_only_what_the_symptom_needs(self):
        generator = Fake(lambda _: SERVED, lambda case: DENIED if {3, 17} <= set(case) else SERVED)
        both = comparison(generator)
        [result] = both.examine([generator.generate(30)])
        shrunk = shrink(both, {"client status": result}, max_candidates=60)
        self.assertEqual(shrunk["client status"].case, [3, 17])
