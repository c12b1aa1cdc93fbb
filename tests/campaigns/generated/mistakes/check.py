"""Runs `-c`, and turns its output into facts."""
import os
import re
import subprocess
from pathlib import Path

from framework import Key

VERDICT = Key("check", "", "verdict")
VERDICTS = {0: "accepted", 1: "rejected", 2: "without listeners"}
TIMEOUT_SECONDS = 120
# Without this, HAProxy spends most of its time on loading the system's CAs.
PRELUDE = "global\n    httpclient.ssl.verify none\n"

MESSAGE = re.compile(r"^\[(ALERT|WARNING)\] +\(\d+\) : (?:config ?: )*(.*)", re.MULTILINE)
SUMMARY = re.compile(r"Error\(s\) found in|Fatal errors found in")
LINE_NUMBER = re.compile(r"haproxy\.cfg:(\d+)")
LOCATION = re.compile(r"^((?:[Pp]arsing )?\[haproxy\.cfg:\d+\] ?: +|'server \S+' : )+")
LB_SUFFIX = re.compile(r" \((advisory|hint: .*)\)$")


def check(program, directory, lines):
    Path(directory, "prelude.cfg").write_text(PRELUDE)
    Path(directory, "haproxy.cfg").write_text("\n".join(lines) + "\n", encoding="latin1")
    try:
        result = subprocess.run(
            [program.path, "-c", "-f", "prelude.cfg", "-f", "haproxy.cfg"],
            cwd=directory,
            env=environment(directory),
            capture_output=True,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return {VERDICT: "timeout"}

    verdict = VERDICTS.get(result.returncode, f"exit status {result.returncode}")
    return {VERDICT: verdict} | messages(result.stderr.decode("latin1"), verdict)


def environment(directory):
    variables = {"PATH": os.environ["PATH"], "OPENSSL_CONF": os.devnull}
    file = Path(directory, "env")
    if file.exists():
        variables.update(line.split("=", 1) for line in file.read_text().splitlines() if "=" in line)
    return variables


def messages(output, verdict):
    facts = {}
    for label, message in MESSAGE.findall(output):
        if SUMMARY.match(message):
            continue
        number = LINE_NUMBER.search(message)
        place = number[1] if number else ""
        text = LB_SUFFIX.sub("", LOCATION.sub("", message)).rstrip(". ")

        # HAProxy labels some messages as alerts although it accepts the file.
        if label == "WARNING" or verdict != "rejected":
            facts[Key("warning", place, text)] = "printed"
        else:
            facts.setdefault(Key("error", place, "in a line" if place else text), text)
    return facts
