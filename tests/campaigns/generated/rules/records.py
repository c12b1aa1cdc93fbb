"""Reads what an operator sees: stick tables, log lines and counters, without what depends on time."""
import re

from framework import Facts, Key
from lab.proxy import Process

COLUMNS = re.compile(
    r"scur|slim|stot|bin|bout|d(req|resp|con|ses)|e(req|con|resp|int)|w(retr|redis|rew)|status|weight|act|bck|lbtot"
    r"|hrsp_.*|(req|conn)_tot|..._abrt|comp_(in|rsp)|intercepted|cache_(lookups|hits)|cookie|mode|algo"
)
ROW_TYPES = ["frontend", "backend", "server", "socket"]
STANDARD_LOG = re.compile(
    r"(?P<level><\d>)(?P<ci>\S+) DATE (?P<ft>\S+) (?P<b>\S+)/(?P<s>\S+) (?P<timers>\S+) (?:(?P<ST>\S+) )?"
    r"(?P<B>\+?\d+) (?:(?P<CC>\S+) (?P<CS>\S+) )?(?P<ts>\S\S)(?P<cookie>\S\S)? (?P<conns>\S+)/(?P<rc>\S+) "
    r"(?P<queues>\S+) ?(?P<captures>\{.*\} )?(?P<r>.*)"
)
COMMON_LOG = re.compile(
    r'(?P<r>.* - - DATE ".*") (?P<ST>\S+) (?P<B>\S+) "" "" \S+ \d+ (?P<s>".*") (?P<timers>(?:[-+]?\d+ ){5})'
    r"(?P<ts>\S\S)(?P<cookie>\S*) (?P<conns>.*)"
)
EXPIRY_PRECISION_MS = 600_000


def counters(process: Process) -> Facts:
    facts = {}
    for row in process.statistics():
        place = f"{row['pxname']}/{row['svname']}"
        row_type = ROW_TYPES[int(row["type"])]
        for name, value in row.items():
            if name and COLUMNS.fullmatch(name):
                facts[Key("counter", place, f"{row_type}.{name}")] = value
    return facts


def tables(process: Process) -> Facts:
    facts = {}
    for table in re.findall(r"# table: ([^,]+)", process.command("show table")):
        found = entries(process, table)
        facts[Key("table", table, "keys")] = str(sorted(found))
        for key, text in found.items():
            for name, value in re.findall(r"(\w+)\S*=(\S+)", text):
                if name == "exp":
                    value = str(round(int(value) / EXPIRY_PRECISION_MS))
                facts[Key("table", f"{table}/{key}", name)] = value
    return facts


def entries(process: Process, table: str) -> dict[str, str]:
    return dict(re.findall(r"key=(.*?) (use=.*)", process.command(f"show table {table}")))


def logs(output: str) -> Facts:
    lines = output.split("\n")[:-1]
    facts = {Key("log", "", "lines"): str(len(lines))}
    for number, line in enumerate(lines):
        for name, value in log_fields(line).items():
            facts[Key("log", str(number), name)] = value
    return facts


def log_fields(line: str) -> dict[str, str]:
    line = re.sub(r"\[\d\d/\w+/\d{4}:[^]]*\]", "DATE", line)
    line = re.sub(r"(?<=:)6\d{4}\b", "PORT", line)
    if found := STANDARD_LOG.fullmatch(line) or COMMON_LOG.fullmatch(line):
        # A timer shows only whether its phase was reached.
        return found.groupdict("") | {"timers": re.sub(r"(?<![-\d])\d+", "0", found["timers"])}

    # The grammar's own formats consist of ^NAME=VALUE.
    text, *items = line.split("^")
    fields = {"text": text}
    for item in items:
        name, _, value = item.strip().partition("=")
        fields[name] = value
    return fields
