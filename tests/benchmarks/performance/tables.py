"""Converts the output of the benchmarks to Markdown tables."""
import re
from collections.abc import Iterable, Sequence

from scenarios import AT_REST, IDLE, SCENARIOS

# The median ratio and the limits of its confidence interval, by scenario and peer.
Ratios = dict[str, dict[str, list[float]]]


def find(pattern: str, output: str) -> list[tuple[str, ...]]:
    if rows := [match.groups("") for match in re.finditer(pattern, output, re.MULTILINE)]:
        return rows
    raise ValueError(f"no line matches {pattern}")


def table(header: str, rows: Iterable[Sequence[str]], text_columns: int = 1) -> str:
    rule = "|" + "---|" * text_columns + "--:|" * (header.count("|") + 1 - text_columns)
    return "\n".join([f"| {header} |", rule, *(f"| {' | '.join(row)} |" for row in rows)])


def ratio(value: str | float) -> str:
    """Formats a ratio, in bold if the peer is ahead."""
    text = f"{float(value):.2f}".replace("inf", "∞")
    return f"**{text}**" if round(float(value), 2) > 1 else text


def interval(figures: Sequence[str | float]) -> str:
    return f"{ratio(figures[0])} ({float(figures[1]):.2f} to {float(figures[2]):.2f})" if figures else ""


def cpu_ratios(output: str) -> Ratios:
    rows: Ratios = {}
    for name, peer, *figures in find(r"^  (\S+): lb / (\w+) = (\S+) \((\S+) to (\S+)\)", output):
        rows.setdefault(name, {})[peer] = list(map(float, figures))
    return rows


def performance(output: str) -> str:
    rows = cpu_ratios(output)
    peers = [peer for peer in ("HAProxy", "nginx", "Floor") if any(peer.lower() in row for row in rows.values())]
    text = table(" | ".join(["Scenario", "Load", *peers]), (
        [f"`{name}`", find(rf"^{name}: (.*)", output)[0][0], *(interval(row.get(peer.lower(), [])) for peer in peers)]
        for name, row in rows.items()), 2)
    if "bytes/connection" in output:
        sizes = find(r"bytes/connection.*\n  lb +(\d+).*\n  haproxy +(\d+)", output)[-1]
        text += "\n\nAn idle connection takes {:.1f} KB in lb and {:.1f} KB in HAProxy.".format(
            *(int(size) / 1000 for size in sizes))
    return text


def latency(output: str) -> str:
    rate = int(find(r"milliseconds at (\d+)", output)[0][0])
    rows = find(r"^  (\w+)" + r" +([\d.]+ \(.*?\))" * 3, output.replace("haproxy", "HAProxy"))
    return table(f"Latency at {rate:,} requests per second, ms | Median | 99th percentile | 99.9th percentile", rows)


def instructions(output: str) -> str:
    rows = find(r"^(\S+) +(\d+) +[\d-]", output)
    return table("Scenario | Instructions", ([f"`{name}`", f"{int(count):,}"] for name, count in rows))


def cliff_rows(output: str) -> list[tuple[str, ...]]:
    return find(r"^(\S+) +(.+?) +lb +(\S+) +HAProxy +(\S+).* lb/HAProxy (\S+)(?: +lb/nginx (\S+))?", output)


def loads(output: str) -> str:
    rows: dict[str, list[str]] = {}
    for name, measurement, ours, _, haproxy, nginx in cliff_rows(output):
        row = rows.setdefault(name, [f"`{name}`", SCENARIOS[name].description])
        is_time = measurement.startswith("CPU")
        row += [ratio(haproxy), nginx and ratio(nginx)] if is_time else [f"{ratio(haproxy)} ({float(ours):.0f} MB)"]
    return table("Scenario | Load | CPU time | CPU time, nginx | Memory | Anonymous memory", rows.values(), 2)


def idle(output: str) -> str:
    return table("State | Measurement | lb | HAProxy | Ratio", (
        [(IDLE | AT_REST)[name].description, measurement, ours, theirs, ratio(haproxy)]
        for name, measurement, ours, theirs, haproxy, _ in cliff_rows(output)), 2)


def pairs(output: str) -> str:
    """Converts the lines of `scale`, `extensions`, `http3` and `balancing udp`."""
    rows = find(r"^(.+?) +(HAProxy|nginx) +(.+?) +lb +(.+?) +ratio (\S+)", output.replace(" us ", " µs "))
    return table(f"Measurement | lb | {rows[0][1]} | Ratio", (
        [name, ours, theirs, ratio(value)] for name, _, theirs, ours, value in rows))


def ewma(output: str) -> str:
    return table("Algorithm | 99th percentile of the latency", (
        [f"{'lb' if name == 'ewma' else 'HAProxy'}'s `{name}`", time] for name, time in find(r"(\w+) +p99 +(.*)", output)))


def failover(output: str) -> str:
    rows = find(r"^\| (lb|keepalived.*?) \| (.+?) \| (\d+/\d+/\d+) \|.* (\d+) \|$", output)
    cells = {(setup, fault): times.replace("/", " / ") + f" (two holders: {dual})" * (dual != "0")
             for setup, fault, times, dual in rows}
    setups, faults = (dict.fromkeys(column) for column in zip(*cells))
    return table(" | ".join(["Fault on the holder", *setups]), (
        [re.sub(r"\\?\|", "/", fault), *(cells.get((setup, fault), "") for setup in setups)] for fault in faults))


def outages(output: str) -> str:
    """Removes the maximum from each cell, because there is only one round."""
    return "\n".join(re.sub(r" \([\d.]+\)", "", line) for line, in find(r"^(\|.*\|)$", output))


def management(output: str) -> str:
    rows = [[f"`lb ctl @sum show stat`, 10,000 servers on three nodes, {state}", time]
            for state, time in find(r"^(.*): lb ctl @sum show stat: median (\S+),", output)]
    views = [float(time) / (1000 if milli else 1) for time, milli in find(r"first view after ([\d.]+)(m?)s", output)]
    rows += [["The console's first view with 10,000 servers, median", f"{sorted(views)[len(views) // 2]:.2f}s"],
             ["The first of those loads, in a new browser", f"{views[0]:.2f}s"]]
    rows += [[f"`lb diff` with 10,000 rules: {name}", time] for name, time in find(r"(\w[\w ,]*): ([\d.]+m?s)$", output)]
    return table("Operation | Time", ([name, re.sub("(m?s)", r" \1", time)] for name, time in rows))


def cluster(output: str) -> str:
    rows = find(r"(holder|follower): (\S+ %) of a processor, (\d+) wakes a second, (\d+ MB)", output)
    return table("Node | CPU usage, of one core | Wake-ups per second | Resident memory", sorted(rows))
