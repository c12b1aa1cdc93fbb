"""The headline figures: one run of `link`, from which README.md, the manual and its chart take the same ratios."""
import re
from typing import NamedTuple

import chart
from comparison import CPU, SPLICING
from links.interference import CPU_TOTAL
from tables import table


class Row(NamedTuple):
    label: str
    scenario: str
    peer: str = "HAProxy"
    measurement: str = CPU
    # README.md shows only the main rows.
    is_main: bool = False

    def summary(self, output: str) -> str | None:
        """Returns the median ratio and, if there were enough rounds, its confidence interval."""
        found = re.search(rf"(?m)^{self.scenario} +{self.measurement} .* lb/{self.peer} ([\d.]+(?: \(.*?\))?)", output)
        return found[1] if found else None


COMPARISON = (
    Row("HTTP with keep-alive", "vip-keep-alive", is_main=True),
    Row("HTTP, a connection per request", "vip-short", is_main=True),
    Row("A site with TLS, 25 rules and a log", "vip-site", is_main=True),
    Row("100 KB responses", "vip-large", is_main=True),
    Row("100 KB responses, HAProxy with `option splice-response`", "vip-large", SPLICING),
    Row("`mode tcp`, long connections", "vip-tcp"),
    Row("`mode tcp`, short connections", "vip-tcp-short", is_main=True),
    Row("Long connections, lb with `option session-failover`", "vip-failover-tcp"),
    Row("Short connections, lb with `option session-failover`", "vip-failover-tcp-short"),
    Row("Without a cluster: the site", "site"),
    Row("Without a cluster: CPU time of a reload of 10,000 servers", "reload", measurement=CPU_TOTAL),
)
MAIN_ROWS = tuple(row for row in COMPARISON if row.is_main)
ENGINES = (
    Row("HTTP with keep-alive", "pingora-keep-alive", "native"),
    Row("HTTP with keep-alive", "pingora-keep-alive", "minimal"),
    Row("100 KB responses", "pingora-large", "native"),
    Row("100 KB responses", "pingora-large", "minimal"),
    Row("A site with TLS, 25 rules and a log", "pingora-site", "native"),
)
BASELINES = {"native": "`engine native`", "minimal": "A minimal `pingora-proxy` program"}
SCENARIOS = list(dict.fromkeys(row.scenario for row in COMPARISON + ENGINES))
INTRODUCTION = """\
CPU time per request through the VIP of three nodes, beside HAProxy 3.2 with keepalived. Each figure is the median ratio of
alternating rounds, with its 95 % confidence interval. Lower is better. **Bold** means that HAProxy is ahead: the whole
interval lies above 1."""
MISSING = "not measured"


def emphasise(summary: str) -> str:
    """Puts the median in bold if its whole confidence interval lies above 1."""
    median, *interval = re.findall(r"[\d.]+", summary)
    return summary.replace(median, f"**{median}**", 1) if interval and float(interval[0]) > 1 else summary


def comparison(output: str, selection: tuple[Row, ...] = COMPARISON) -> str:
    summaries = {row.label: row.summary(output) for row in selection}
    if not any(summaries.values()):
        raise ValueError("nothing was measured")
    rows = ([label, emphasise(summary) if summary else MISSING] for label, summary in summaries.items())
    return f"{INTRODUCTION}\n\n{table('Load | lb divided by HAProxy', rows)}"


def engines(output: str) -> str:
    rows = ([row.label, BASELINES[row.peer], row.summary(output) or MISSING] for row in ENGINES)
    return table("Load | Baseline | CPU time of `engine pingora`, divided by the baseline's", rows, 2)


def draw(output: str) -> str:
    bars = {}
    for row in COMPARISON:
        if summary := row.summary(output):
            median, *interval = map(float, re.findall(r"[\d.]+", summary))
            bars[row.label.replace("`", "")] = {"HAProxy": [median, *(interval or [median, median])]}
    return "\n".join(chart.draw(bars, "lb's time divided by HAProxy's", left=370)) + "\n"
