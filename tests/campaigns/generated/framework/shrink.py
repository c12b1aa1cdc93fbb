"""Reduces a case for as long as it keeps its symptom."""
from collections.abc import Iterator, Sequence

from .compare import Comparison, Result, Verdict
from .generator import Case, Difference, Generator
from .plays import as_stored, digest


def shorter(items: Sequence) -> Iterator[list]:
    """Yields `items` without ever smaller runs, from the end: without all, each half, and finally each item."""
    size = len(items)
    while size:
        for end in range(len(items), 0, -size):
            yield [*items[:max(0, end - size)], *items[end:]]
        size //= 2


class Search:
    """The smallest known case with a symptom, and the candidates that remain."""

    def __init__(self, generator: Generator, symptom: str, start: Result) -> None:
        self.generator = generator
        self.symptom = symptom
        self.best = start
        self.tried = {digest(start.case)}
        self.candidates = self._simpler()
        # After a success the search resumes at about the same place, since the earlier candidates would fail again.
        self.position = 0
        self.combined: list[Case] = []

    def _target(self, result: Result) -> Difference | None:
        return next((one for one in result.unexplained if self.generator.symptom(one) == self.symptom), None)

    def _simpler(self) -> list[Case]:
        return [as_stored(case) for case in self.generator.simpler(self.best.case, self._target(self.best))]

    def propose(self) -> list[Case]:
        if self.combined:
            return self.combined

        proposals = []
        for _ in self.candidates:
            self.position %= len(self.candidates)
            case = self.candidates[self.position]
            if digest(case) not in self.tried:
                self.tried.add(digest(case))
                proposals.append(case)
            if len(proposals) == self.generator.shrink_width:
                break
            self.position += 1
        return proposals

    def record(self, results: list[Result]) -> None:
        successes = [result for result in results if self._target(result)]
        may_combine = len(successes) > 1 and not self.combined
        self.combined = []
        if may_combine:
            united = self.generator.combine(self.best.case, [result.case for result in successes])
            self.combined = [as_stored(case) for case in united]

        if successes:
            previous_count = len(self.candidates)
            self.best = successes[0]
            self.candidates = self._simpler()
            self.position = self.position * len(self.candidates) // max(1, previous_count)


def shrink(comparison: Comparison, examples: dict[str, Result], max_candidates: int) -> dict[str, Result]:
    """Shrinks an example of each symptom. All advance together, so that their candidates share batches."""
    searches = [Search(comparison.generator, symptom, result) for symptom, result in examples.items()]
    while True:
        proposals = {search: search.propose() for search in searches if len(search.tried) <= max_candidates}
        cases = [case for some in proposals.values() for case in some]
        if not cases:
            break

        results = iter(comparison.examine(cases, confirm=False))
        for search, some in proposals.items():
            search.record([next(results) for _ in some])

    # Candidates were played only once, so chance may have misled a search.
    confirmed = comparison.examine([search.best.case for search in searches])
    shrunk = {symptom: result for symptom, result in zip(examples, confirmed) if result.verdict is Verdict.DIFFERS}
    return examples | shrunk
