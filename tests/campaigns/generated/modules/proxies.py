"""The program under test and, if a case has one, its peer."""
import re
from pathlib import Path

from framework import Program
from lab.proxy import NotStarted, Process
from lab.waits import until, wait_until

from . import files, scheduling
from .case import PEER, PROXY, Site
from .values import Observations

# Peers reconnect after at most five seconds.
MAX_REPLICATION_SECONDS = 12


class Proxies:
    def __init__(self, program: Program, haproxy: Program, site: Site) -> None:
        self.programs = {PEER: haproxy, PROXY: program} if f"{PEER}.cfg" in site.files else {PROXY: program}
        self.reloads_in_place = program.path != haproxy.path
        self.site = site
        self.running: dict[str, Process] = {}
        self.output_position = 0
        self.mark_count = 0

    def __enter__(self) -> "Proxies":
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.running.values():
            process.kill()

    def pids(self) -> list[int]:
        return [process.pid for process in self.running.values()]

    def start_all(self) -> None:
        files.write(self.site, is_reloaded=False)
        for name in self.programs:
            self.start(name)
        if any(" check " in line for line in self.site.lines()):
            wait_until(self._has_checked_servers, "the first checks")

    def _has_checked_servers(self) -> bool:
        rows = self.running[PROXY].statistics("-1 4 -1")
        return not any(row["check_status"].startswith(("INI", "*")) for row in rows if row["status"] != "MAINT")

    def start(self, name: str) -> None:
        if name in self.running:
            self.running.pop(name).kill()
        self.running[name] = Process(self.programs[name].path, Path(f"{name}.cfg").read_text(), name)
        self.output_position = 0

    def reload(self) -> None:
        """HAProxy reloads by starting a new process, to which these cases pass on nothing."""
        files.write(self.site, is_reloaded=True)
        process = self.running[PROXY]
        if not self.reloads_in_place:
            self.start(PROXY)
        elif not process.reload():
            raise NotStarted(process.errors())

    def settle(self) -> None:
        scheduling.settle(self.pids())

    def replicate(self) -> Observations:
        """Waits until a new entry of the table `mark` has crossed in each direction. Returns the losses."""
        if PEER not in self.running:
            return []

        self.mark_count += 1
        lost = []
        for source, target in ((PROXY, PEER), (PEER, PROXY)):
            key = f"{source}{self.mark_count}"
            self.running[source].command(f"set table mesh/mark key {key} data.gpt0 1")
            if not self._receives_mark(target, key):
                lost.append((f"mark from {source}", "lost"))
        self.settle()
        return lost

    def _receives_mark(self, name: str, key: str) -> bool:
        query = f"show table mesh/mark key {key}"
        return until(lambda: f"key={key} " in self.running[name].command(query), MAX_REPLICATION_SECONDS, 0.005, 0.25)

    def printed(self) -> Observations:
        """Returns the labels and values that the script has printed since the last call."""
        output = self.running[PROXY].output()
        end = output.rfind("\n") + 1
        values = re.findall(r"(?m)^@(x\d+) (.*)", output[self.output_position:end])
        self.output_position = end
        return values
