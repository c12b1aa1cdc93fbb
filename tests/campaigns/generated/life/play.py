"""The course of one scenario: earlier requests, the main exchange, the next request and a final probe."""
import asyncio

from lab.proxy import Process

from . import config
from .clients import Clients, Link
from .clock import TICK, now
from .http2 import Http2
from .scenario import Scenario, action, uses_http2
from .script import STEP, Script
from .servers import Servers

DURATION = 14.0
TIMED_DURATION = 22.0
COMMANDS = {
    "sick": "set server {} health down",
    "crash": "set server {} health down",
    "recover": "set server {} health up",
    "maint": "set server {} state maint",
    "drain": "set server {} state drain",
    "shutdown": "shutdown sessions server {}",
}


class Play:
    def __init__(self, scenario: Scenario, address: str, process: Process) -> None:
        self.scenario = scenario
        self.process = process
        self.script = Script(scenario, address, self._cause_event)
        self.clients = Clients(self.script)
        self.servers = Servers(self.script)
        # Earlier requests come once for each active server, so that round robin gives s1 the main request.
        self.active_servers = 2 if scenario.get("second") == "active" else 1

    @staticmethod
    def section(scenario: Scenario, address: str) -> str:
        """Returns the scenario's part of the configuration."""
        return config.section(scenario, address)

    async def run(self) -> bool:
        """Returns false if the machine has delayed the script enough to change the result."""
        script = self.script
        script.started_at = now()
        script.sample_lag()
        self.servers.listen()
        script.spawn(self._visit())
        await asyncio.sleep(TIMED_DURATION if script.is_timed else DURATION)
        self._record_ends()
        script.is_unfinished = self.clients.open_requests > 0

        self.clients.reset_all()
        await asyncio.sleep(STEP)
        if "reach" not in self.scenario and not script.is_unfinished:
            script.spawn(self.clients.request("probe"))
        await asyncio.sleep(2 * STEP)
        script.is_unfinished |= self.clients.open_requests > 0
        await self._clean_up()
        return not script.is_spoilt()

    async def _clean_up(self) -> None:
        self.script.cancel_tasks()
        self.clients.reset_all()
        await asyncio.sleep(TICK)
        for name in config.SERVER_PORTS:
            self.servers.stop(name, "reset")

    async def _cause_event(self, event: str) -> None:
        if event == "crash":
            self.servers.stop("s1", "die")
            await asyncio.sleep(2 * TICK)
        self.process.command(COMMANDS[event].format(f"{self.script.address}/s1"))

    async def _visit(self) -> None:
        if action(self.scenario, "event") == "recover":
            await self._cause_event("sick")
        link = await self._warm_up() if "warm" in self.scenario else None
        if "neighbour" in self.scenario:
            link = await self._start_neighbours(link)
        if self.scenario.get("reach") == "refused":
            self.servers.refuse_connections("s1")
        elif self.scenario.get("reach") == "silent":
            self.servers.ignore_connections("s1")

        self.script.started_at = now()
        link = link or await self.clients.connect("main")
        await self.clients.request_main(link)
        await self.script.enter("idle")
        await asyncio.sleep(STEP)
        await self._follow_up(link)

    async def _warm_up(self) -> Link | None:
        """Returns the link for the main request, if it remains usable."""
        link = await self.clients.connect("main") if self.scenario["warm"] == "same" else None
        for _ in range(self.active_servers):
            await self.clients.request("warm", link)
            await asyncio.sleep(STEP / 2)
            if not self.clients.is_usable(link):
                link = None
        return link

    async def _start_neighbours(self, link: Link | None) -> Link | None:
        scenario = self.scenario
        is_shared = scenario["neighbour"] == "same" and uses_http2(scenario, "front") and "mode" not in scenario
        if is_shared and not link:
            link = await self.clients.connect("main")
        for _ in range(self.active_servers):
            self.script.spawn(self.clients.request("neighbour", link if is_shared else None))
            await asyncio.sleep(STEP / 2)
        return link

    async def _follow_up(self, link: Link) -> None:
        """Sends the next request, and closes the connection after the proxy has done so."""
        client_action = action(self.scenario, "client")
        if self.clients.is_usable(link) and client_action not in ("stall", "shut"):
            await self.clients.request("next", link)

        pipe = link.wire if isinstance(link, Http2) else link
        await pipe.wait(lambda: pipe.end)
        self.script.sample_lag()
        if "lingers" not in self.scenario and client_action != "stall":
            await asyncio.sleep(STEP)
            self.script.watched["client"].act("close")

    def _record_ends(self) -> None:
        for actor, pipe in self.script.watched.items():
            self.script.record("closing", actor, "end", pipe.end or "open")
            if pipe.end and (pipe, "read") not in self.script.stalled_until:
                self.script.record_time(actor, pipe.ended_at)
