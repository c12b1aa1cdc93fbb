"""The three-way merge that every change uses.

A tree maps a file's name to its lines. The extension gives the file's kind, which lb takes from the configuration:
`.cfg` is a configuration, `.lst` an ACL list, `.map` a map, and `.crl` a CRL whose only line is its date.
"""

from collections.abc import Mapping
from difflib import SequenceMatcher

Lines = tuple[str, ...]
Tree = Mapping[str, Lines]
# Contents by file name. None stands for a missing file.
Files = Mapping[str, Lines | None]
# Sets of keys by file name.
Keys = Mapping[str, set[str]]

# The only key of a file that is not a list.
WHOLE = "<whole file>"
# The order of a list counts as one more key.
ORDER = "<order>"


def is_list(name: str) -> bool:
    return name.endswith((".lst", ".map"))


def entries(name: str, content: Lines | None) -> dict[str, Lines]:
    """Returns the lines of each key, in the order of the file."""
    if content is None:
        return {}
    if not is_list(name):
        return {WHOLE: content}
    found: dict[str, Lines] = {}
    for line in content:
        if name.endswith(".map"):
            key = line.split()[0]
            found[key] = (*found.get(key, ()), line)
        else:
            found[line] = (line,)
    return found


def changed_keys(name: str, old: Lines | None, new: Lines | None) -> set[str]:
    before = entries(name, old)
    after = entries(name, new)
    keys = {key for key in {*before, *after} if before.get(key) != after.get(key)}
    if [key for key in before if key in after] != [key for key in after if key in before]:
        keys.add(ORDER)
    return keys


def difference(old: Tree, new: Tree) -> dict[str, set[str]]:
    """Returns the changed keys of each file that differs."""
    names = {name for name in {*old, *new} if old.get(name) != new.get(name)}
    return {name: changed_keys(name, old.get(name), new.get(name)) for name in names}


def copy_keys(name: str, target: Lines, source: Lines, keys: set[str]) -> Lines:
    """Gives `keys` their values in `source`. A new key goes before the next one that both files have, or else last."""
    if not is_list(name):
        return source if keys else target
    if ORDER in keys:
        return copy_keys(name, source, target, changed_keys(name, source, target) - keys)

    values = entries(name, target)
    wanted = entries(name, source)
    order = [key for key in values if key in wanted or key not in keys]
    following = None
    for key in reversed(wanted):
        if key in keys:
            if key not in order:
                order.insert(len(order) if following is None else order.index(following), key)
            values[key] = wanted[key]
        if key in order:
            following = key
    return tuple(line for key in order for line in values[key])


def hunks(old: Lines, new: Lines) -> set[tuple[int, int, Lines]]:
    """Returns each range of `old` that `new` replaces, with the replacement."""
    operations = SequenceMatcher(None, old, new, autojunk=False).get_opcodes()
    return {(start, end, new[first:last]) for kind, start, end, first, last in operations if kind != "equal"}


def merge_file(
    name: str, base: Lines | None, theirs: Lines | None, mine: Lines | None, written: set[str]
) -> tuple[Lines | None, bool]:
    """Returns the content in which `mine` wins each conflict, and whether there was a conflict.

    The keys in `written` count as changed by `mine`, even if they equal the base.
    """
    if theirs in (base, mine):
        return mine, False
    if mine == base and not written:
        return theirs, False
    if base is None or theirs is None or mine is None:
        return mine, True
    if not is_list(name):
        return mine, not hunks(base, theirs) <= hunks(base, mine)
    my_keys = changed_keys(name, base, mine) | written
    collisions = my_keys & changed_keys(name, base, theirs) & changed_keys(name, theirs, mine)
    return copy_keys(name, theirs, mine, my_keys), bool(collisions)


def merge(base: Tree, theirs: Tree, mine: Tree, written: Keys = {}) -> tuple[Tree, set[str]]:
    """Returns the tree in which `mine` wins each conflict, and the names of the files that have a conflict."""
    tree = {}
    conflicts = set()
    for name in {*base, *theirs, *mine}:
        content, has_conflict = merge_file(name, base.get(name), theirs.get(name), mine.get(name), written.get(name, set()))
        if content is not None:
            tree[name] = content
        if has_conflict:
            conflicts.add(name)
    return tree, conflicts


def select(tree: Tree, names: Files | set[str]) -> Files:
    return {name: tree.get(name) for name in names}


def overlay(tree: Tree, files: Files) -> Tree:
    """Returns `tree` with these files replaced, added or deleted."""
    return {name: content for name, content in {**tree, **files}.items() if content is not None}
