"""Splits statistics in any of their formats, and stick tables, into one fact for each figure."""
import csv
import json
import re
from collections.abc import Iterator

from .values import Observations

Figures = Iterator[tuple[str, str]]

# Figures that depend on time, on sizes of headers, or on the program and its build. Only their presence is compared.
VARIES = re.compile(
    r"time|lastchg|lastsess|rate(?!_?lim)|duration|_seconds|pid|version|release|mem|pool|task|run_queue|idle|conn_cur"
    r"|conn_est|connections_current|sock|jobs|fds|ulimit|pipes|^name$|^node$|build|bytes|^bin$|^bout$|warnings|started"
    r"|thread|logs|patterns|^smax|max_sess|h2_settings|used_conn|need_conn",
    re.IGNORECASE,
)
TYPED_LINE = re.compile(r"^([A-Z]\.\d+\.\d+\.|)\d+\.([^.]+)\.\d+:(\w+:\w+:)(.*)", re.MULTILINE)


def figures(text: str) -> Figures:
    if text.startswith("# pxname"):
        yield from of_csv(text)
    elif text.startswith("1\n# be_id"):
        yield from of_server_states(text)
    elif text.startswith("# HELP"):
        yield from of_metrics(text)
    elif text.startswith("[") and text.rstrip().endswith("]"):
        yield from of_json(text)
    elif TYPED_LINE.match(text):
        for place, name, tags, value in TYPED_LINE.findall(text):
            yield figure(name, place, value, tags)
    elif text.startswith("Name:"):
        for name, value in re.findall(r"(?m)^([^:\n]+): ?(.*)", text):
            yield figure(name, "process", value)
    elif "Statistics Report" in text:
        yield "rows of the page", " ".join(re.findall(r'<a name="([^"]+/[^"]+)"', text))
    else:
        yield "text", text


def figure(name: str, place: str, value: str, tags: str = "") -> tuple[str, str]:
    return f"{name} of {place}", tags + ("N" if value and VARIES.search(name) else value)


def of_csv(text: str) -> Figures:
    columns, *rows = filter(None, csv.reader(text.removeprefix("# ").splitlines()))
    yield "columns", ",".join(columns).partition(",-,")[0]
    yield "rows", " ".join("/".join(row[:2]) for row in rows)
    for row in rows:
        for name, value in zip(columns, row):
            yield figure(name, "/".join(row[:2]), value)


def of_server_states(text: str) -> Figures:
    columns, *rows = [line.split() for line in text.removeprefix("1\n# ").strip().splitlines()]
    for row in rows:
        for name, value in zip(columns, row):
            yield figure(name, row[columns.index("srv_name")], value)


def of_metrics(text: str) -> Figures:
    for name, kind in re.findall(r"(?m)^# TYPE (\w+) (\w+)", text):
        yield f"type of {name}", kind
    for name, labels, value in re.findall(r"(?m)^(\w+)(\{.*\})? (\S+)$", text):
        yield figure(name, "" if name.endswith("build_info") else labels, str(float(value)))


def of_json(text: str) -> Figures:
    for group in json.loads(text):
        for item in group if isinstance(group, list) else [group]:
            place = f"{item.get('objType')}.{item.get('proxyId')}.{item.get('id')}"
            tags = f"{'/'.join(item['tags'].values())}:{item['value']['type']}:"
            yield figure(item["field"]["name"], place, str(item["value"]["value"]), tags)


def of_table(reply: str) -> Observations:
    """Splits the reply to `show table`. Entries have no fixed order, and lifetimes are rounded to five minutes."""
    found = []
    for line in sorted(filter(None, reply.splitlines())):
        entry = re.fullmatch(r"0x[0-9a-f]+: key=(.*) use=\d+ exp=(\d+)(.*)", line)
        if not entry:
            found.append(("reply", line))
            continue

        key, lifetime_ms, data = entry.groups()
        found.append((f"exp of {key}", f"{round(int(lifetime_ms) / 300_000) * 5}m"))
        found += [(f"{name} of {key}", value) for name, value in re.findall(r"(\S+)=(\S*)", data)]
    return found
