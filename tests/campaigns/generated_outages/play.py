"""Plays one seed in the current directory and network namespace."""
import asyncio
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random

import config
import verdicts
import visitors
from edits import Edit
from faults import CertificateFault, NetworkFault, ScriptFault, ServerFault
from lab import async_framing as framing
from lab.processes import spawn
from records import Problem, Reading, Record, Trial
from scenario import Scenario
from servers import Server
from sites import ADDRESS, client_address
from visitors import Visitor

HEALTHY_SECONDS = 14
TRIAL_SECONDS = 25
QUIET_SECONDS = 30  # for which a site is watched if its clients do not fail
MAX_RECOVERY_SECONDS = 20
POLL_SECONDS = 2
STALL_PROBE_SECONDS = 0.25
START_TIMEOUT_SECONDS = 20
EXIT_CODES = {"warning": 1, "critical": 2}


class PlayError(Exception):
    """A step that lb or the system has refused."""


@dataclass(frozen=True)
class Setup:
    program: str
    rollback_on: str | None


@dataclass(frozen=True)
class Output:
    code: int
    text: str


async def execute(*command: str) -> Output:
    process = await asyncio.create_subprocess_exec(*command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    text, _ = await process.communicate()
    return Output(await process.wait(), text.decode().strip())


async def runtime_command(command: str) -> str:
    reader, writer = await asyncio.open_unix_connection("admin.sock")
    with contextlib.closing(writer):
        writer.write(f"{command}\n".encode())
        return (await reader.read()).decode()


def parse_problems(text: str) -> frozenset[Problem]:
    return frozenset(Problem(each["code"], each.get("object") or "", each["severity"], each["text"]) for each in json.loads(text)["problems"])


async def read_status() -> frozenset[Problem] | None:
    with contextlib.suppress(OSError, json.JSONDecodeError):  # lb is starting or replacing its worker
        async with asyncio.timeout(5):
            return parse_problems(await runtime_command("show problems json"))
    return None


async def scrape() -> frozenset[Problem] | None:
    with contextlib.suppress(OSError, EOFError):  # an edit of `global` can break the exporter too
        async with asyncio.timeout(1):
            reader, writer = await asyncio.open_connection(ADDRESS, config.METRICS_PORT)
            with contextlib.closing(writer):
                writer.write(framing.encode_head("GET /metrics?scope=global HTTP/1.1", {"host": ADDRESS}))
                head = await framing.read_head(reader)
                text = (await framing.read_body(reader, head.fields)).decode()
        if head.first_line[1] == "200":
            samples = re.findall(r'^lb_problem\{code="(.*?)",object="(.*?)",severity="(.*?)"\} 1$', text, re.MULTILINE)
            return frozenset(Problem(*labels) for labels in samples)
    return None


class Play:
    def __init__(self, scenario: Scenario, setup: Setup) -> None:
        self.scenario = scenario
        self.setup = setup
        self.record = Record()
        self.origin = time.monotonic()
        site = scenario.site
        self.servers = [Server(site, route, address, self.random(address)) for route in site.routes for address in route.servers]
        self.visitors = [Visitor(site, route, client, self.random(client)) for route in site.routes for client in route.clients]

    def random(self, owner: object) -> Random:
        return Random(f"{self.scenario.seed} {owner}")

    def clock(self) -> float:
        return time.monotonic() - self.origin

    def write_files(self) -> None:
        Path("haproxy.cfg").write_text(config.render(self.scenario, is_edited=self.scenario.is_from_start))
        shutil.copy("valid.pem", "site.pem")
        if isinstance(self.scenario.fault, ScriptFault):
            Path("approve.lua").write_text(config.script(self.scenario.fault))
            Path("broken.map").touch()

    @contextlib.contextmanager
    def running_lb(self) -> Iterator[subprocess.Popen[bytes]]:
        process = spawn([self.setup.program, "-W", "-db", "-f", "haproxy.cfg"], "lb.log", start_new_session=True)
        try:
            yield process
        finally:
            process.terminate()
            try:
                process.wait(5)
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()

    async def inject(self, is_lb_running: bool) -> None:
        match fault := self.scenario.fault:
            case ServerFault():
                for server in self.servers:
                    if server.address in fault.servers:
                        server.inject(fault)
            case NetworkFault():
                Path("fault.nft").write_text(config.firewall(fault, self.scenario.site))
                if (output := await execute("nft", "-f", "fault.nft")).code:
                    raise PlayError(f"nft: {output.text}")
            case CertificateFault():
                await self.replace_certificates(fault, is_lb_running)
            case ScriptFault() if is_lb_running:
                await runtime_command("; ".join(f"add map broken.map {client_address(client)} yes" for client in fault.clients))
            case ScriptFault():
                Path("broken.map").write_text("".join(f"{client_address(client)} yes\n" for client in fault.clients))
            case Edit() if is_lb_running:
                await self.try_edit()

    async def replace_certificates(self, fault: CertificateFault, is_lb_running: bool) -> None:
        for server in self.servers:
            if server.address in fault.servers:
                server.load_certificate(fault.defect)
        for visitor in self.visitors:
            if visitor.number in fault.clients:
                visitor.endpoint = replace(visitor.endpoint, certificate=f"{fault.defect}.pem")
        if fault.owner == "lb" and is_lb_running:
            await runtime_command(f"set ssl cert site.pem <<\n{Path(f'{fault.defect}.pem').read_text()}")
            if "Success" not in (reply := await runtime_command("commit ssl cert site.pem")):
                raise PlayError(f"commit ssl cert: {reply}")
        elif fault.owner == "lb":
            shutil.copy(f"{fault.defect}.pem", "site.pem")

    async def push(self, seconds: int, level: str | None) -> Trial:
        options = ["--watch", str(seconds), *(["--rollback-on", level] if level else [])]
        if level == "none":
            options += ["--min-up", "0"]
        output = await execute(self.setup.program, "cluster", "push", "-f", "haproxy.cfg", *options, "edited.cfg")
        outcome = re.search(r"^(Rolled back|Version \d+ runs).*", output.text, re.MULTILINE | re.DOTALL)
        if not outcome or output.code not in (0, 1):
            raise PlayError(f"lb cluster push: {output.text}")
        return Trial(self.clock(), output.code == 1, " ".join(line for line in outcome[0].splitlines() if not line.startswith("[")))

    async def try_edit(self) -> None:
        """Pushes the edit. After a rollback, pushes it again without a trial, so that the clients can show its effect."""
        Path("edited.cfg").write_text(config.render(self.scenario, is_edited=True))
        self.record.trial = trial = await self.push(TRIAL_SECONDS, self.setup.rollback_on)
        if not trial.is_undone:
            return

        await asyncio.sleep(self.scenario.site.patience + 1)
        while self.record.readings[-1].problems and self.clock() < trial.end + MAX_RECOVERY_SECONDS:
            await asyncio.sleep(1)
        self.record.lasting_change = self.clock()
        if (forced := await self.push(1, "none")).is_undone:
            raise PlayError(f"lb cluster push --rollback-on none: {forced.output}")

    async def poll(self) -> None:
        while True:
            if (problems := await read_status()) is not None:
                self.record.readings.append(Reading(self.clock(), problems, await scrape()))
            await asyncio.sleep(POLL_SECONDS)

    async def measure_stalls(self) -> None:
        while True:
            due = time.monotonic() + STALL_PROBE_SECONDS
            await asyncio.sleep(STALL_PROBE_SECONDS)
            self.record.longest_stall = max(self.record.longest_stall, time.monotonic() - due)

    async def compare_command(self) -> None:
        """Runs `lb status` once. The other readings use the socket, which costs no process."""
        before = await read_status()
        output = await execute(self.setup.program, "status", "-f", "haproxy.cfg", "--json")
        if before is None or before != await read_status():
            return
        code = max((EXIT_CODES[problem.severity] for problem in before), default=0)
        if output.code != code or parse_problems(output.text) != before:
            self.record.command_mismatch = f"the socket lists {[str(each) for each in before]}, but lb status exits with {output.code}: {output.text}"

    def deadline(self) -> float:
        start = verdicts.onset(self.scenario, self.record)
        if start is None:
            return self.record.lasting_change + QUIET_SECONDS
        return start + verdicts.NAMING_SECONDS + POLL_SECONDS + 1

    async def watch(self, group: asyncio.TaskGroup) -> None:
        site = self.scenario.site
        record = self.record
        tasks = []

        def start_habit() -> None:
            for visitor in self.visitors:
                visitor.adopt_habit()
            if site.habit == "scanners":
                tasks.append(group.create_task(visitors.scan(site, self.random("scanner"))))

        self.origin = time.monotonic()
        if not site.is_habit_new or self.scenario.is_from_start:
            start_habit()
        tasks += [group.create_task(visitor.visit(self.clock, record.attempts)) for visitor in self.visitors]
        tasks += [group.create_task(self.poll()), group.create_task(self.measure_stalls())]

        if not self.scenario.is_from_start:
            await asyncio.sleep(HEALTHY_SECONDS)
            record.first_change = record.lasting_change = self.clock()
            if site.is_habit_new:
                start_habit()
            await self.inject(is_lb_running=True)
        while (remaining := self.deadline() - self.clock()) > 0:
            await asyncio.sleep(remaining)
        record.end = self.clock()
        await self.compare_command()
        for task in tasks:
            task.cancel()

    async def run(self) -> None:
        self.write_files()
        for server in self.servers:
            if self.scenario.site.has_server_tls:
                server.load_certificate("valid")
            await server.start()
        if self.scenario.is_from_start:
            await self.inject(is_lb_running=False)

        with self.running_lb() as process:
            while await read_status() is None:
                if process.poll() is not None or self.clock() > START_TIMEOUT_SECONDS:
                    raise PlayError(f"lb did not start: {Path('lb.log').read_text()}")
                await asyncio.sleep(0.1)
            async with asyncio.TaskGroup() as group:
                await self.watch(group)
            if process.poll() is not None:
                raise PlayError(f"lb exited: {Path('lb.log').read_text()}")


def play(scenario: Scenario, setup: Setup) -> Record:
    current = Play(scenario, setup)
    try:
        asyncio.run(current.run())
    except* PlayError as errors:
        current.record.error = " ".join(str(errors.exceptions[0]).split())
    return current.record
