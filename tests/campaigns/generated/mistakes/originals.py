"""Loads the valid configurations, and copies or creates the files that they need."""
import csv
import re
import shutil
from pathlib import Path
from typing import NamedTuple

from lab import ROOT, certificates

# Files that HAProxy accepts too.
PROJECT_FILES = [
    "examples/haproxy.cfg",
    "haproxy-cfg-parser/tests/cases/relay.cfg",
    "haproxy-cfg-parser/tests/cases/web.cfg",
    "tests/campaigns/generated/mistakes/sections.cfg",
]
CERTIFICATES = ["s0.pem", "s1.pem", "s2.pem", "s3.pem", "dir0/d.pem", "dir1/d.pem"]
LB_ONLY_BLOCK = re.compile(r"\.if feature\((CLUSTER|PINGORA)\).*?\.endif", re.DOTALL)


class Original(NamedTuple):
    directory: str
    lines: list[str]


def load(corpus):
    write_pki()
    Path("project").mkdir()
    if corpus:
        return copy_corpus(Path(corpus))
    return [Original("project", statements(ROOT / name)) for name in PROJECT_FILES]


def copy_corpus(corpus):
    """Skips the files that a version of HAProxy rejects, and those with Lua scripts, which `-c` would run."""
    originals = []
    for row in csv.DictReader((corpus / "expected.tsv").read_text().splitlines(), delimiter="\t"):
        directory = corpus / "cases" / row["case"]
        lines = statements(directory / "haproxy.cfg")
        if "rejected" in row.values() or any(line.startswith("lua-load") for line in lines):
            continue
        shutil.copytree(directory, directory.name)
        originals.append(Original(directory.name, lines))
    return originals


def statements(path):
    text = LB_ONLY_BLOCK.sub("", path.read_text(encoding="latin1"))
    lines = [line.strip() for line in text.split("\n")]
    return [line for line in lines if line and not line.startswith("#")]


def write_pki():
    """Creates the files that configurations refer to as ../_pki/NAME."""
    for name in CERTIFICATES:
        Path("_pki", name).parent.mkdir(exist_ok=True)
        Path("_pki", name).write_text(certificates.self_signed())

    authority = Path("_pki/s0.pem").read_text()
    Path("_pki/ca.pem").write_text(certificates.public_blocks(authority)[0])
    Path("_pki/crl.pem").write_text(certificates.revocation_list(authority))
    Path("_pki/dh.pem").write_text(certificates.dh_parameters("ffdhe2048"))
