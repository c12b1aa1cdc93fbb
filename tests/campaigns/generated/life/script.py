"""What the peers of one scenario share: the pending actions, their tasks and the facts that they record."""
import asyncio
import time
from collections.abc import Awaitable, Callable, Coroutine

from framework import Facts, Key

from .clock import TICK, now
from .scenario import ACTORS, Scenario, action, is_timed, phase
from .wire import Ended, Pipe

# The requests of a scenario. Each has its own source address and its own bytes. Actors interrupt only `main`.
ROLES = ["main", "next", "warm", "neighbour", "probe"]
SOURCES = {role: f"127.0.0.{number}" for number, role in enumerate(ROLES, 10)}
CLIENT_PHASES = ("connected", "request", "upload", "idle")
DEPARTURES = ("close", "reset", "cancel")

STEP = 11 * TICK
FOREVER = 3600
# The change in the clock's lag, in seconds, that spoils a timed play.
MAX_DRIFT = 0.6


class Script:
    def __init__(self, scenario: Scenario, address: str, on_event: Callable[[str], Awaitable[None]]) -> None:
        self.scenario = scenario
        self.address = address
        self.on_event = on_event
        self.is_timed = is_timed(scenario)
        # How long a receiver stalls. In a timed scenario, that outlasts every timeout.
        self.stall_time = 11.0 if self.is_timed else 2.5
        self.waiting_actors = [actor for actor in ACTORS if actor in scenario]
        self.has_client_left = False

        # The pipes of the main exchange, and those whose end is a fact, by actor.
        self.pipes: dict[str, Pipe] = {}
        self.watched: dict[str, Pipe] = {}
        self.stalled_until: dict[tuple[Pipe, str], float] = {}

        self.facts: Facts = {}
        self.tasks: list[asyncio.Task] = []
        self.started_at = 0.0
        # Whether a request has outlasted the play. The log and counters then depend on the order of the last resets.
        self.is_unfinished = False
        self.lags: list[float] = []

    def record(self, layer: str, place: str, name: str, value: str | float) -> None:
        if self.is_unfinished and layer != "invariant":
            return
        self.facts[Key(layer, place, name)] = value

    def record_time(self, place: str, moment: float) -> None:
        if self.is_timed:
            self.record("closing", place, "time", round(moment - self.started_at, 1))

    def sample_lag(self) -> None:
        self.lags.append(time.monotonic() - now())

    def is_spoilt(self) -> bool:
        return self.is_timed and max(self.lags) - min(self.lags) > MAX_DRIFT

    def spawn(self, work: Coroutine) -> asyncio.Task:
        task = asyncio.create_task(work)
        self.tasks.append(task)
        return task

    def cancel_tasks(self) -> None:
        for task in self.tasks:
            if not task.cancel() and not isinstance(task.exception(), Ended | None):
                self.record("invariant", "", "unreadable", repr(task.exception())[:60])

    def actors_in(self, name: str, role: str) -> list[str]:
        return [actor for actor in self.waiting_actors if role == "main" and phase(self.scenario, actor) == name]

    async def enter(self, name: str, role: str = "main") -> None:
        """Pauses the main exchange when it first reaches the phase `name`, and lets that phase's actors act."""
        actors = self.actors_in(name, role)
        if not actors:
            return
        self.waiting_actors = [actor for actor in self.waiting_actors if actor not in actors]

        # This phase overlaps the others, whose actors must not act at the same moment.
        if name == "pending":
            await asyncio.sleep(3 * TICK)
        is_hasty = "hasty" in self.scenario and actors == [sender_in(name)]
        for actor in actors:
            if not is_hasty:
                await asyncio.sleep(STEP)
            if self.has_client_left:
                break
            await self._act(actor)
            self.sample_lag()
            if actor == "client" and name != "idle" and action(self.scenario, actor) in DEPARTURES:
                # Whether the exchange still exists would depend on when the proxy notices the departure.
                self.has_client_left = True
                self.waiting_actors.clear()
        await asyncio.sleep(2 * STEP)

    async def _act(self, actor: str) -> None:
        name = action(self.scenario, actor)
        pipe = self.pipes.get(actor)
        if actor == "event":
            await self.on_event(name)
        elif pipe and name == "stall":
            self._stall(actor, pipe)
        elif pipe:
            pipe.act(name)

    def _stall(self, actor: str, pipe: Pipe) -> None:
        if actor == sender_in(phase(self.scenario, actor)):
            self.stalled_until[pipe, "write"] = now() + FOREVER
        else:
            self.stalled_until[pipe, "read"] = now() + self.stall_time
        # Whether a later phase is reached would depend on the size of buffers.
        self.waiting_actors.clear()

    async def wait_while_stalled(self, pipe: Pipe, direction: str) -> None:
        if until := self.stalled_until.get((pipe, direction)):
            await asyncio.sleep(until - now())
        self.sample_lag()


def sender_in(name: str) -> str:
    """Returns the peer whose turn it is to send in the phase `name`."""
    return "client" if name in CLIENT_PHASES else "server"
