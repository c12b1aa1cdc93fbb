"""Plays many scenarios in each process, and several processes at once, because a scenario mostly waits."""
import asyncio
import itertools
import re
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path

from framework import Facts, Program
from lab.proxy import Process

from . import config
from .clock import TICK, Clock, Loop
from .play import Play
from .scenario import Scenario
from .script import MAX_DRIFT, SOURCES, Script

COUNTERS = (
    "stot", "req_tot", "ereq", "econ", "eresp", "wretr", "wredis", "cli_abrt", "srv_abrt",
    "hrsp_1xx", "hrsp_2xx", "hrsp_4xx", "hrsp_5xx", "lbtot", "qmax", "chkdown",
)
LOG_LINE = re.compile(r"^(127\S+) (127\S+) (.*) \d+$", re.MULTILINE)
MAX_PROCESSES = 6
MAX_WAIT_SECONDS = 40
# The maximum number of ticks for which a timed play waits until the clock has caught up.
MAX_START_DELAY = 16

Batch = tuple[Program, list[Scenario]]
# Each batch has addresses of its own, so that it meets no sockets of an earlier one.
NETWORKS = (f"127.{number // 256}.{number % 256}" for number in itertools.count(256))


def play_all(batches: list[Batch], play_class: type[Play], is_timed: bool) -> list[list[Facts | None]]:
    clock = Clock(max_catch_up=MAX_DRIFT if is_timed else TICK)
    with asyncio.Runner(loop_factory=lambda: Loop(clock)) as runner:
        return runner.run(Scheduler(clock, play_class, is_timed).play_all(batches))


class Scheduler:
    def __init__(self, clock: Clock, play_class: type[Play], is_timed: bool) -> None:
        self.clock = clock
        self.play_class = play_class
        self.is_timed = is_timed
        self.processes = asyncio.Semaphore(MAX_PROCESSES)
        self.starting = asyncio.Lock()

    async def play_all(self, batches: list[Batch]) -> list[list[Facts | None]]:
        return await asyncio.gather(*(self._play_batch(*batch) for batch in batches))

    async def _play_batch(self, program: Program, scenarios: list[Scenario]) -> list[Facts | None]:
        network = next(NETWORKS)
        by_address = {f"{network}.{host}": scenario for host, scenario in enumerate(scenarios, 1)}
        text = config.HEADER.format(name=network)
        text += "".join(self.play_class.section(scenario, address) for address, scenario in by_address.items())

        async with self.processes:
            with await asyncio.to_thread(Process, program.path, text, network) as process:
                plays = [self.play_class(scenario, address, process) for address, scenario in by_address.items()]
                return await self._play(process, plays)

    async def _play(self, process: Process, plays: list[Play]) -> list[Facts | None]:
        await wait_until(lambda: all("INI" not in row["check_status"] for row in process.statistics("-1 4 -1")))
        sockets_before = count_sockets(process)

        async with self.starting:
            self.clock.pids.add(process.pid)
            tasks = [await self._start(play) for play in plays]
        on_time = await asyncio.gather(*tasks)
        await asyncio.sleep(TICK)
        self.clock.pids.remove(process.pid)

        scripts = {play.script.address: play.script for play in plays}
        is_clean = await wait_until(lambda: count_sockets(process) <= sockets_before)
        await asyncio.to_thread(record_final_state, scripts, process, is_clean)
        return [play.script.facts if is_valid else None for play, is_valid in zip(plays, on_time)]

    async def _start(self, play: Play) -> asyncio.Task:
        """Starts timed plays no faster than the machine can run them."""
        if self.is_timed:
            for _ in range(MAX_START_DELAY):
                await asyncio.sleep(TICK)
                if not self.clock.is_behind():
                    break
        return asyncio.create_task(play.run())


async def wait_until(condition: Callable[[], bool]) -> bool:
    for _ in range(MAX_WAIT_SECONDS):
        await asyncio.sleep(1)
        if await asyncio.to_thread(condition):
            return True
    return False


def count_sockets(process: Process) -> int:
    if not process.is_running():
        return 0
    return sum(descriptor.is_socket() for descriptor in Path(f"/proc/{process.pid}/fd").iterdir())


def record_final_state(scripts: dict[str, Script], process: Process, is_clean: bool) -> None:
    if not process.is_running():
        blame_all(scripts, "exited")
        return

    rows = process.statistics()
    process.stop()
    record_statistics(scripts, rows)
    record_log(scripts, process.output())
    # A session that remains has already identified its scenario.
    if not is_clean and all(row["scur"] == "0" for row in rows):
        blame_all(scripts, "leaks sockets")


def blame_all(scripts: dict[str, Script], fault: str) -> None:
    for script in scripts.values():
        script.record("invariant", "batch", "process", fault)


def record_statistics(scripts: dict[str, Script], rows: list[dict[str, str]]) -> None:
    for row in rows:
        script = scripts[row["pxname"]]
        place = row["svname"]
        script.record("outcome", place, "state", row["status"].split()[0])
        for column in COUNTERS:
            script.record("counter", place, column, int(row[column] or 0))
        for column in ("scur", "qcur"):
            if int(row[column] or 0):
                script.record("invariant", place, column, row[column])


def record_log(scripts: dict[str, Script], log: str) -> None:
    roles = {source: role for role, source in SOURCES.items()}
    lines = defaultdict(list)
    for address, source, text in LOG_LINE.findall(log):
        lines[address, source].append(text)
    # Concurrent requests may end in any order.
    for (address, source), texts in lines.items():
        scripts[address].record("log", roles[source], "lines", ", ".join(sorted(texts)))
