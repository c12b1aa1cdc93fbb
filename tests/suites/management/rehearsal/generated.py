"""Checks the answers of `lb explain`, `lb test` and `lb diff` about generated sites against real traffic.

Each request is sent to an idle lb, as the last of a flood, and after other clients have filled the cache. Then one
line is deleted, and the traffic is repeated. One process serves a batch of sites, because a start costs the most.
"""
import argparse
import dataclasses
import json
import re
import shlex
import shutil
import subprocess
from pathlib import Path

from lab import proxy
from lab.waits import wait_until
from observation import OTHER_TRAFFIC, TIMEOUT, Server, explain, lb, observe, report, running, totals
from sites import Site

BATCH = 20
# Enough requests to exceed the limits in grammar.txt, even if they are tracked after the limit's rule.
FLOOD = 4
PRELUDE = """global
 nbthread 1
 maxconn 100
 stats socket unix@admin.sock level admin
 stats timeout 1m
userlist users
 user a insecure-password b
defaults
 timeout client 1m
 timeout server 1m
 timeout connect 1m
 timeout tarpit 1
"""


@dataclasses.dataclass
class Outcome:
    site: Site
    request: dict
    seen: dict
    # Another client's request, whose stored response changes the outcome.
    filler: dict | None = None


def command(line):
    return proxy.command("admin.sock", line, TIMEOUT)


def reset(site, keep=None):
    """Removes what earlier requests have left, except in the "table" or the "cache"."""
    if "cache-store" in site.config and keep != "cache":
        command(f"purge cache pages{site.seed} prefix /")
    if "add-acl" in site.config:
        command(f"clear acl virt@seen{site.seed}")
    if "track-sc" in site.config and keep != "table":
        # An entry stays until lb has noticed that its client has left.
        clear = f"clear table t{site.seed}; show table t{site.seed}"
        wait_until(lambda: "used:0" in command(clear), f"the table of seed {site.seed} to be unused", TIMEOUT)


def flood(site, request):
    reset(site)
    for _ in range(FLOOD):
        reset(site, keep="table")
        seen = observe(request)
    return Outcome(site, request | {"assume": {site.counter.removeprefix("src,"): FLOOD}}, seen)


def changes_outcome(filler, outcome):
    """Returns whether a client gets the response to `filler` in place of a refusal, or from another backend."""
    reset(outcome.site)
    stored = observe(filler | {"method": "GET", "response": filler["response"] | {"status": 200}})
    if "server" not in stored:
        return False
    reset(outcome.site, keep="cache")
    seen = observe(outcome.request)
    has_age = any(line.startswith("age:") for line in seen.get("response_headers", []))
    # A response rule can replace a hit and its Age header. Only the cache can have changed the status.
    has_other_status = seen.get("status") != outcome.seen.get("status")
    is_hit = "server" not in seen and (has_age or has_other_status)
    is_rerouted = stored["server"][0] != outcome.seen.get("server", "-")[0]
    return is_hit and (is_rerouted or has_other_status)


def find_filler(outcome):
    request = outcome.request
    is_about_response = "server" in outcome.seen and request["response"]["status"] != 200
    if "cache-use" not in outcome.site.config or request["method"] not in ("GET", "HEAD") or is_about_response:
        return None
    response = {"headers": [*request["response"]["headers"], "cache-control: max-age=3600"]}
    for source, headers in outcome.site.other_clients:
        filler = request | {"source": source, "headers": [request["headers"][0], *headers], "response": response}
        if changes_outcome(filler, outcome):
            return filler
    return None


def play(site):
    outcomes = []
    for request in site.requests:
        reset(site)
        outcome = Outcome(site, request, observe(request))
        outcome.filler = find_filler(outcome)
        outcomes.append(outcome)
    if site.counter in site.config:
        outcomes += [flood(site, request) for request in site.requests[:2]]
    return outcomes


def expectation(seen, is_http):
    expect = {"rejected": not seen, "server": seen.get("server", "").split("/")[-1]}
    if is_http:
        expect |= {key: seen[key] for key in ("status", "path") if key in seen}
        expect["body_contains"] = seen.get("body", "")
        for key in {"request_headers", "response_headers"} & seen.keys():
            names = {line.split(":")[0] for line in seen[key]}
            absent = {"x-a", "x-b", "cookie", "set-cookie", "location", "x-forwarded-for"} - names
            expect[key] = [line.removesuffix(": ") for line in seen[key]] + [f"{name}:" for name in absent]
    return expect


def toml(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)} = {toml(one)}" for key, one in value.items()) + "}"
    return json.dumps(value)


def run_cases(outcomes):
    cases = []
    for outcome in outcomes:
        expect = expectation(outcome.seen, outcome.site.mode == "http")
        cases.append(toml(outcome.request | {"version": "1.1", "late": False, "expect": expect}))
    Path("cases.toml").write_text("case = [\n" + ",\n".join(cases) + "]")
    done = lb("test", "--json", "-f", "all.cfg", "cases.toml")
    assert done.stdout, done.stderr
    return json.loads(done.stdout)["cases"]


def claimed_filler(verdict, outcome):
    """Returns the request that has filled the cache according to `lb test`, if this client can send it."""
    parser = argparse.ArgumentParser(allow_abbrev=False)
    parser.add_argument("--src", default=f"{outcome.site.network}.250")
    for flag in ("-H", "--response-header", "--assume"):
        parser.add_argument(flag, action="append", default=[])
    words = shlex.split(verdict["assumptions"][-1].partition("the response to ")[2])
    given, _ = parser.parse_known_args(words[:-1])
    is_own_host = re.fullmatch(re.escape(outcome.site.network) + r"\.(?!0$|255$)\d+", given.src)
    if given.assume or "assume" in outcome.request or not is_own_host:
        return None
    response = {"headers": given.response_header}
    return outcome.request | {"url": words[-1], "source": given.src, "headers": given.H, "response": response}


def judge(verdict, outcome):
    """Lists what is wrong with the verdict on a case that expects what a real client has seen."""
    failures = verdict["failures"]
    if verdict["is_unknown"]:
        totals["unknown answers"] += 1
        return []
    if any(OTHER_TRAFFIC in line for line in verdict["assumptions"]):
        totals["answers that assume other traffic"] += 1
        return []
    if not failures:
        return [f"false all-clear: the cache serves the response to {outcome.filler}"] if outcome.filler else []
    if failures[0].startswith("no rule reads the assumed"):
        return []
    if not failures[0].startswith("with a filled cache"):
        return failures

    filler = outcome.filler or claimed_filler(verdict, outcome)
    totals["cache bypasses replayed" if filler else "cache bypasses not replayed"] += 1
    if filler and not changes_outcome(filler, outcome):
        return [f"false alarm: {filler}", *failures]
    return []


def check_explain(outcome):
    site = outcome.site
    seen = dict(outcome.seen)
    if "server" in seen:
        seen["server"] = f"{site.seed}-{seen['server'][0]}/{seen['server']}"
    report(site, outcome.request, explain(f"checkout/{site.seed}/haproxy.cfg", outcome.request, seen))


def check_diff(site, revision):
    done = lb("diff", "--json", "--examples=0", "--git", revision, f"checkout/{site.seed}/haproxy.cfg")
    totals["deletions that change traffic"] += 1
    if done.returncode == 1 and not json.loads(done.stdout)["differing"]:
        totals["diffs without an example"] += 1
    report(site, site.deleted, [] if done.returncode == 1 else [f"false all-clear: {done.stdout}{done.stderr}"])


def git(*words):
    return subprocess.run(["git", "-C", "checkout", *words], check=True, capture_output=True, text=True).stdout


def install(files_by_site):
    """Writes each site to a checkout, and to the directory that its configuration names."""
    for site, files in files_by_site.items():
        for root in ("checkout", "installed"):
            directory = Path(root, str(site.seed))
            directory.mkdir(parents=True, exist_ok=True)
            for name, text in files.items():
                (directory / name).write_text(PRELUDE + text if name == "haproxy.cfg" else text)
    Path("all.cfg").write_text(PRELUDE + "".join(files["haproxy.cfg"] for files in files_by_site.values()))


def check_batch(sites):
    install({site: site.files for site in sites})
    git("init")
    git("add", "--force", ".")
    revision = git("write-tree").strip()

    with running("all.cfg"):
        played = {site: play(site) for site in sites}
        outcomes = [outcome for site in sites for outcome in played[site]]
        for outcome, verdict in zip(outcomes, run_cases(outcomes), strict=True):
            seen = outcome.seen
            totals["forwarded" if "server" in seen else "local replies" if seen else "rejected"] += 1
            totals["limited floods"] += seen.get("status") == 425
            totals["dead limits"] += any("cannot have" in line for line in verdict["assumptions"])
            report(outcome.site, outcome.request, judge(verdict, outcome))
    # `lb explain` needs a process per request.
    for site in sites:
        check_explain(site.rng.choice(played[site]))

    install({site: site.edited_files for site in sites})
    with running("all.cfg"):
        changed = [site for site in sites if play(site) != played[site]]
    for site in changed:
        check_diff(site, revision)
    totals["configurations"] += len(sites)
    shutil.rmtree("checkout")


def run_random(count, first, network="127.0.9"):
    servers = {name + n: Server(f"{network}.2", name + n) for name in "abc" for n in "12"}
    seeds = range(int(first), int(first) + int(count))
    for start in range(0, len(seeds), BATCH):
        batch = enumerate(seeds[start:start + BATCH], 10000)
        check_batch([Site(seed, port, network, servers) for port, seed in batch])
