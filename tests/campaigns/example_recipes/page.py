"""Reads the commands of a recipe's page, so that a test runs what a user would."""
import re
import shlex

from machines import RECIPES


def commands(recipe, directory=None):
    """Returns the page's `sh` blocks, as scripts that run in `directory` or else in the recipe's own."""
    blocks = re.findall(r"^```sh\n(.*?)^```", (RECIPES / recipe / "README.md").read_text(), re.M | re.S)
    return [f"cd {shlex.quote(str(directory or RECIPES / recipe))}\n{block}" for block in blocks]
