"""Writes the files of a case, and the maps, lists and environment variables that all cases share."""
import os
import re
from pathlib import Path

from .case import AFTER_RELOAD, BEFORE_RELOAD, SCRIPT, Site, is_optional, without_prefix

PRELUDE = Path(__file__).with_name("prelude.lua").read_text()
WORDS = ["site.test one", "/api two words", "alpha 3", "example.com 10.1.2.3", ".css five", "Alpha -6"]
SHARED = {
    **{f"{name}.map": WORDS for name in ("words", "beg", "sub", "dir", "dom", "end", "reg")},
    "nets.map": ["10.0.0.0/8 private", "10.1.0.0/16 inner", "127.0.0.1 self", "2001:db8::/32 six"],
    "numbers.map": ["0 zero", "1:9 small", "200 ok", "400: large"],
    "patterns.map": [r"^/api/(v\d)/(.*) \2@\1", r"(\w+)\.test \1", "[Aa]lpha x"],
    "nets.lst": ["192.0.2.0/24"],
    "paths.lst": ["/deny"],
}
ENVIRONMENT = {
    "TZ": "UTC",
    "ADDRESS": "127.0.0.9:9000",
    "WORDS": "two  words",
    "PAIR": "X-Pair value",
    "EMPTY": "",
    "ZERO": "0",
    "ONE": "1",
    "YES": "yes",
}
UNSET_VARIABLES = ("LONG", "NEW", "NONE", "PORT")


def prepare_shared() -> None:
    for name, lines in SHARED.items():
        Path(name).write_text("\n".join(lines) + "\n")
    os.environ.update(ENVIRONMENT)
    for name in UNSET_VARIABLES:
        os.environ.pop(name, None)


def write(site: Site, is_reloaded: bool) -> None:
    absent = BEFORE_RELOAD if is_reloaded else AFTER_RELOAD
    for name, entries in site.files.items():
        # An absent entry leaves empty lines, so that line numbers stay the same.
        texts = ["\n" * entry.count("\n") if entry.startswith(absent) else without_prefix(entry) for entry in entries]
        Path(name).write_text((PRELUDE if name == SCRIPT else "") + "\n".join(texts) + "\n")


def refused_entries(site: Site, errors: str) -> list[str]:
    """Returns the optional entries that a program's alerts name."""
    refused: list[str] = []
    alerts = "\n".join(line for line in errors.splitlines() if line.startswith("[ALERT]"))
    for name, number in re.findall(r"(\w+\.cfg):(\d+)", alerts):
        entry_of_line = [entry for entry in site.files[name] for _ in entry.split("\n")]
        refused += filter(is_optional, entry_of_line[int(number) - 1:int(number)])
    return list(dict.fromkeys(refused))


def without_entries(site: Site, unwanted: list[str]) -> dict[str, list[str]]:
    return {name: [entry for entry in entries if entry not in unwanted] for name, entries in site.files.items()}
