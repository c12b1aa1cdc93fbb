"""Plays cases in batches, and stores their facts."""
import hashlib
import json
import os
from collections import defaultdict
from pathlib import Path

from .generator import Case, Facts, Generator, Key, Program

MAX_ATTEMPTS = 3


class Plays:
    """The facts of every play so far. With a `directory`, they outlast the run."""

    def __init__(self, generator: Generator, programs: list[Program], directory: Path | None) -> None:
        self.generator = generator
        # Facts stay encoded, which takes a fraction of the memory.
        self.encoded: dict[tuple[Program, str], list[str]] = defaultdict(list)
        self.journals: dict[Program, Path] = {}
        if directory:
            directory.mkdir(parents=True, exist_ok=True)
            for program in programs:
                self._open_journal(program, directory)

    def _open_journal(self, program: Program, directory: Path) -> None:
        binary = os.stat(program.path)
        identity = digest([program.path, program.is_haproxy, program.variant, binary.st_size, binary.st_mtime])
        journal = directory / f"{Path(program.path).name}-{identity}.facts"
        journal.touch()
        self.journals[program] = journal

        for line in journal.read_text().splitlines():
            case_digest, facts = line.split(" ", 1)
            self.encoded[program, case_digest].append(facts)

    def of(self, program: Program, case: Case) -> list[Facts]:
        plays = map(json.loads, self.encoded[program, digest(case)])
        return [{Key(*key): value for key, value in play} for play in plays]

    def ensure(self, programs: list[Program], cases: list[Case], times: int) -> None:
        """Adds one play wherever a program has played a case fewer than `times` times. Spoilt plays are repeated."""
        for _ in range(MAX_ATTEMPTS):
            batches = [(program, batch) for program in programs for batch in self._missing(program, cases, times)]
            if not batches:
                return

            for (program, batch), results in zip(batches, self.generator.play_batches(batches), strict=True):
                for case, facts in zip(batch, results, strict=True):
                    if facts is not None:
                        self._store(program, case, facts)

    def _missing(self, program: Program, cases: list[Case], times: int) -> list[list[Case]]:
        distinct = {digest(case): case for case in cases}
        missing = [case for name, case in distinct.items() if len(self.encoded[program, name]) < times]
        return chunks(missing, self.generator.batch_size)

    def _store(self, program: Program, case: Case, facts: Facts) -> None:
        encoded = json.dumps(list(facts.items()), separators=(",", ":"))
        self.encoded[program, digest(case)].append(encoded)
        if program in self.journals:
            with self.journals[program].open("a") as journal:
                journal.write(f"{digest(case)} {encoded}\n")


def digest(case: Case) -> str:
    return hashlib.sha256(json.dumps(case).encode()).hexdigest()[:20]


def as_stored(case: Case) -> Case:
    """Returns the case as it would be read from a file."""
    return json.loads(json.dumps(case))


def chunks(items: list, size: int) -> list[list]:
    return [items[start:start + size] for start in range(0, len(items), size)]
