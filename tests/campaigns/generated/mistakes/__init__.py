"""Puts one mistake into a real configuration, and compares the results of `-c`.

Both programs must give the same verdict. If they accept the file, their warnings must have the same text. If they
reject it, lb must report the line of HAProxy's first error; the parser's tests/messages compares the wording of errors.

A case has the `lines` of the file, the `directory` in which it is checked, and a description of the `mistake`.
"""
import os
import random
import re
from dataclasses import replace

from framework import Generator, shorter

from . import lines, originals
from .check import VERDICT, check


class Mistakes(Generator):
    traffic_layers = ()
    fixed_seeds = range(70)

    @staticmethod
    def add_arguments(parser):
        text = "use DIR/cases/CASE/haproxy.cfg for each `case` that DIR/expected.tsv does not list as `rejected`"
        parser.add_argument("--corpus", type=os.path.abspath, metavar="DIR", help=text)

    def __init__(self, options):
        super().__init__(options)
        self.originals = originals.load(options.corpus)

    def generate(self, seed):
        rng = random.Random(seed)
        original = rng.choice(self.originals)
        changed = list(original.lines)
        while changed == original.lines:
            mistake = lines.add_mistake(rng, changed)
        return {"directory": original.directory, "mistake": mistake, "lines": changed}

    def play(self, program, cases):
        return [check(program, case["directory"], case["lines"]) for case in cases]

    def alike(self, key, one, other):
        if key.layer == "error":
            return (one is None) == (other is None)
        return one == other

    def refine(self, case, differences, expected):
        """Adds the context `LB'S OWN MESSAGES // HAPROXY'S MESSAGES`, in which each message ends with `;`."""
        of_lb = {one.key: one.got for one in differences if one.got}
        context = f"{summary(of_lb)} // {summary(expected)}"

        if VERDICT in of_lb:
            differences = [one for one in differences if one.key == VERDICT]
        elif expected[VERDICT] == "rejected":
            # HAProxy skips most checks after an error, while lb continues.
            first_error = next((key for key in expected if key.layer == "error"), None)
            differences = [one for one in differences if one.key == first_error]
        return [replace(one, context=context) for one in differences]

    def symptom(self, difference):
        if difference.key != VERDICT:
            difference = replace(difference, context="")
        return re.sub(r"'[^']*'|<[^>]*>|\d+", "_", str(difference))[:120]

    def describe(self, case):
        return "\n".join([*case["lines"], f"# {case['mistake']}"])

    def simpler(self, case, difference):
        return (case | {"lines": fewer} for fewer in shorter(case["lines"]))


def summary(facts):
    """Lists the errors, and then the warnings."""
    errors = [text for key, text in facts.items() if key.layer == "error"]
    warnings = [key.name for key in facts if key.layer == "warning"]
    return " ".join(f"{text};" for text in errors + warnings)


GENERATOR = Mistakes
