"""Derives from the clients' records what lb should have reported and done, and compares that with what it did."""
from collections import Counter, defaultdict
from dataclasses import dataclass
from statistics import fmean

from records import Attempt, Problem, Reading, Record
from scenario import Scenario

FAILING_SHARE = 0.1
NAMING_SECONDS = 30
SETTLING_SECONDS = 10  # for which requests and connections from before a fault may still succeed
LOCKED_OUT_SHARE = 0.9
GATEWAY_ERRORS = ("502", "503", "504")  # no drawn rule returns these on purpose
GATEWAY_ERROR_SHARE = 0.2
MIN_GATEWAY_ERRORS = 36  # in 30 s, because a trial needs 12 in ten seconds
MAX_STALL_SECONDS = 0.5

NAMED = "faults that are named within 30 s"
QUIET = "healthy sites with a quiet status"
OUTAGE = "total outages that are never OK"
UNDONE = "harmful pushes that are undone"
KEPT = "harmless pushes that are kept"
MASKED = "faults that no client notices, and that are not critical"
CONSISTENT = "seeds in which the socket, lb status and lb_problem agree"
FIGURES = (NAMED, QUIET, OUTAGE, UNDONE, KEPT, MASKED, CONSISTENT)


@dataclass(frozen=True)
class Verdict:
    figure: str
    agrees: bool
    text: str


def failing_share(attempts: list[Attempt]) -> float:
    """Returns the mean of the clients' failure rates, so that a client counts equally whether it fails fast or slowly."""
    by_client: dict[int, list[bool]] = defaultdict(list)
    for attempt in attempts:
        by_client[attempt.client].append(not attempt.is_served)
    return fmean(map(fmean, by_client.values())) if attempts else 0


def onset(scenario: Scenario, record: Record) -> float | None:
    """Returns the time by which a tenth of the clients had recorded a failure under the lasting fault."""
    failed = set()
    for attempt in record.attempts:
        if not attempt.is_served and attempt.end >= record.lasting_change:
            failed.add(attempt.client)
            if len(failed) >= FAILING_SHARE * len(scenario.site.clients):
                return attempt.end
    return None


def describe_failures(attempts: list[Attempt]) -> str:
    outcomes = Counter(attempt.outcome for attempt in attempts if not attempt.is_served)
    counts = ", ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common(3))
    return f"{failing_share(attempts):.0%} fail ({counts} of {len(attempts)})"


def judge_silence(figure: str, alarms: list[Reading], record: Record) -> Verdict:
    text = f"all {len(record.attempts)} attempts are served"
    if alarms:
        problem = min(alarms[0].problems)
        text += f", but {len(alarms)} readings from {alarms[0].time:.0f} s have {problem}: {problem.text}"
    return Verdict(figure, not alarms, text)


def unrelated_problems(scenario: Scenario, record: Record) -> frozenset[Problem]:
    """Returns the problems that do not name the fault, because they preceded it or concern a route without failures."""
    failed = {attempt.client for attempt in record.attempts if not attempt.is_served}
    intact = tuple(f"_{route.name}" for route in scenario.site.routes if failed.isdisjoint(route.clients))
    earlier = [reading.problems for reading in record.readings if reading.time < record.first_change]
    listed = frozenset().union(*(reading.problems for reading in record.readings))
    return frozenset(problem for problem in listed if problem.object.partition("/")[0].endswith(intact)).union(*earlier[-1:])


def judge_status(scenario: Scenario, record: Record) -> list[Verdict]:
    if all(attempt.is_served for attempt in record.attempts):
        if scenario.is_healthy:
            return [judge_silence(QUIET, [reading for reading in record.readings if reading.problems], record)]
        critical = [reading for reading in record.readings if any(problem.severity == "critical" for problem in reading.problems)]
        return [judge_silence(MASKED, critical, record)]

    start = onset(scenario, record)
    if start is None or scenario.moves_port:
        return []
    window = [attempt for attempt in record.attempts if start <= attempt.end <= start + NAMING_SECONDS]
    if failing_share(window) < FAILING_SHARE:
        return []

    known = unrelated_problems(scenario, record)
    alarms = [reading for reading in record.readings if reading.time >= start and reading.problems - known]
    named = alarms[0].time if alarms else float("inf")
    reaction = f"{min(alarms[0].problems - known)} after {named - start:.0f} s" if alarms else "no problem that names it"
    verdicts = [Verdict(NAMED, named <= start + NAMING_SECONDS, f"{describe_failures(window)}, and the status has {reaction}")]

    settled = start + SETTLING_SECONDS
    late = [attempt for attempt in record.attempts if attempt.end >= settled]
    if late and not any(attempt.is_served for attempt in late):
        due = max(settled, min(named, start + NAMING_SECONDS))
        wrong = [reading for reading in record.readings if reading.time >= due and not reading.problems]
        reaction = f"OK after {wrong[0].time - start:.0f} s" if wrong else "never OK"
        verdicts.append(Verdict(OUTAGE, not wrong, f"{describe_failures(late)}, and the status is {reaction}"))
    return verdicts


def harm(scenario: Scenario, record: Record) -> str | None:
    """Describes the harm of the pushed version, if a trial must undo it."""
    start = onset(scenario, record)
    if start is None:
        return None
    served_before = {attempt.client for attempt in record.attempts if attempt.is_served and attempt.start < record.first_change}
    late = [attempt for attempt in record.attempts if attempt.end >= start + SETTLING_SECONDS]
    locked_out = {attempt.client for attempt in late} - {attempt.client for attempt in late if attempt.is_served}
    window = [attempt for attempt in record.attempts if start <= attempt.end <= start + NAMING_SECONDS]
    for route in scenario.site.routes:
        clients = served_before.intersection(route.clients)
        if clients and len(clients & locked_out) >= LOCKED_OUT_SHARE * len(clients):
            return f"{len(clients & locked_out)} of {len(clients)} clients of {route.name} are locked out, {describe_failures(window)}"

    errors = sum(attempt.outcome in GATEWAY_ERRORS for attempt in window)
    if errors >= max(MIN_GATEWAY_ERRORS, GATEWAY_ERROR_SHARE * len(window)):
        return describe_failures(window)
    return None


def judge_trial(scenario: Scenario, record: Record) -> list[Verdict]:
    if not (trial := record.trial):
        return []
    if description := harm(scenario, record):
        return [Verdict(UNDONE, trial.is_undone, f"{description}: {trial.output}")]
    if scenario.is_healthy and all(attempt.is_served for attempt in record.attempts):
        return [Verdict(KEPT, not trial.is_undone, f"all {len(record.attempts)} attempts are served: {trial.output}")]
    return []


def judge_consistency(record: Record) -> Verdict:
    """Compares each scrape with the status, unless the status changed around the scrape."""
    readings = record.readings
    for before, reading, after in zip(readings, readings[1:], readings[2:], strict=False):
        if before.problems == reading.problems == after.problems and reading.exported not in (None, reading.problems):
            differences = ", ".join(map(str, reading.problems ^ (reading.exported or frozenset())))
            return Verdict(CONSISTENT, False, f"at {reading.time:.0f} s, only one of the status and the metric has {differences}")
    if all(reading.exported is None for reading in readings):
        return Verdict(CONSISTENT, False, "no scrape succeeded")
    return Verdict(CONSISTENT, not record.command_mismatch, record.command_mismatch or f"{len(readings)} readings")


def obstacle(scenario: Scenario, record: Record) -> str | None:
    """Returns why the record allows no verdict."""
    if record.longest_stall > MAX_STALL_SECONDS:
        return f"the machine stalled: for {record.longest_stall:.1f} s"
    if record.error:
        return f"the play failed: {record.error}"
    healthy = [attempt for attempt in record.attempts if not scenario.fault or attempt.end < record.first_change]
    if not all(attempt.is_served for attempt in healthy):
        return f"clients failed without a fault: {describe_failures(healthy)}"
    return None


def judge(scenario: Scenario, record: Record) -> list[Verdict]:
    return [*judge_status(scenario, record), *judge_trial(scenario, record), judge_consistency(record)]
