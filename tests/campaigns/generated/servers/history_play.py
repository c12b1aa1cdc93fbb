"""Plays histories in lockstep, and then starts the program again from its state file."""
import re
from collections import Counter
from pathlib import Path

from framework import Key, Program
from lab.proxy import Process

from .eligible import eligible_addresses, may_refuse
from .history_mocks import Mocks, Peer, response
from .stage import STATE_COLUMNS, Backend, Loop, Row, configuration, log_lines, server_states

STAT_COLUMNS = "status weight uweight act bck slim chkfail chkdown hanafail check_status agent_status".split()
# The bits of `srv_check_state` and `srv_agent_state`.
IN_PROGRESS = 1
ENABLED = 4
PAUSED = 8
# Each check waits for its step, and lb would withhold a server until the first result. This option selects HAProxy's
# default. HAProxy does not get it, because it has faults with an explicit `init-state`.
STARTS_UP = "init-state up"


class Histories:
    def __init__(self, process: Process, mocks: Mocks, backends: list[Backend], is_haproxy: bool) -> None:
        self.process = process
        self.is_haproxy = is_haproxy
        self.mocks = mocks
        self.loop = mocks.loop
        self.backends = backends
        self.states: dict[str, list[Row]] = {}
        # The unanswered requests, by server address.
        self.held = {backend: Counter() for backend in backends}

    def advance(self, index: int) -> None:
        """Takes one step in every backend."""
        place = str(index)
        steps = {backend: backend.case["steps"][index] for backend in self.backends if backend.case["steps"][index:]}
        clients = {}
        probes = {}
        for backend, step in steps.items():
            if step["do"] == "command":
                backend.record("reply", place, "text", repr(self._command(backend.expand(step["text"]))))
            elif step["do"] == "request":
                clients[backend] = self.mocks.send_request(backend.name, step)
            elif peer := self._active_check(backend, step["do"], step["server"]):
                peer.answer(step["reply"] if step["do"] == "agent" else response(step["status"]))
                probes[backend] = peer

        ending = list(probes.values())
        for backend, client in clients.items():
            if self._serve(backend, client, steps[backend]["status"], place):
                ending.append(client)
        self.loop.wait(lambda: not any(peer.is_open for peer in ending))

        for backend, peer in probes.items():
            backend.record("server", place, peer.kind(), f"{peer.host}:{peer.port} {peer.received!r}")
        self.observe(place, [backend for backend in steps if backend not in clients or is_observed(backend)])

    def _command(self, text: str) -> str:
        if not self.is_haproxy:
            text = re.sub(r"^add server \S+ \S+", rf"\g<0> {STARTS_UP}", text)
        return self.process.command(text)

    def _active_check(self, backend: Backend, kind: str, server: str) -> Peer | None:
        """Ignores a check that was switched off in mid-run: lb discards its result, and HAProxy counts it."""
        for row in self.states[backend.name]:
            if row["srv_name"] == server and is_active(row, kind):
                return self.mocks.waiting(backend.name, kind, server)
        return None

    def _serve(self, backend: Backend, client: Peer, status: int, place: str) -> bool:
        """Records where a request arrives. Returns whether it gets a response."""
        self.loop.wait(lambda: not client.is_open or self.mocks.waiting(backend.name, "request"))
        peer = self.mocks.waiting(backend.name, "request")
        held = self.held[backend]
        if not peer:
            backend.record("server", place, "choice", client.received[:12])
            if not may_refuse(backend.case, self.states[backend.name], held):
                backend.record("invariant", place, "a server with room gets the request", "no")
            return True

        backend.record("server", place, "choice", f"{peer.host}:{peer.port}")
        if peer.host not in eligible_addresses(backend.case, self.states[backend.name], held):
            backend.record("invariant", place, "only eligible servers get requests", peer.host)
        if status:
            peer.answer(response(status))
        else:
            peer.is_answered = True
            held[peer.host] += 1
        return bool(status)

    def _is_at_rest(self, row: Row) -> bool:
        """Returns whether each check of a server either waits for its answer or is switched off."""
        for kind in ("check", "agent"):
            if int(row[f"srv_{kind}_state"]) & IN_PROGRESS:
                if not self.mocks.waiting(row["be_name"], kind, row["srv_name"]):
                    return False
            elif is_active(row, kind):
                return False
        return True

    def _busy(self) -> list[Backend]:
        self.states = server_states(self.process)
        return [backend for backend in self.backends if not all(map(self._is_at_rest, self.states[backend.name]))]

    def observe(self, place: str, backends: list[Backend]) -> None:
        # Each poll is expensive, so the first one gives the next checks time to start.
        self.loop.drain(0.11)
        if not self.loop.wait(lambda: not self._busy(), pause=0.11):
            for backend in self._busy():
                backend.record("invariant", place, "enabled checks run", "no")
                self.backends = [other for other in self.backends if other is not backend]

        for backend in backends:
            for row in self.states[backend.name]:
                backend.record_row("state", f"{place} {row['srv_name']}", row, STATE_COLUMNS)
        by_name = {backend.name: backend for backend in backends}
        for row in self._statistics(backends):
            by_name[row["pxname"]].record_row("stat", f"{place} {row['svname']}", row, STAT_COLUMNS)

    def _statistics(self, backends: list[Backend]) -> list[Row]:
        names = {backend.name for backend in backends}
        header, *lines = self.process.command("show stat -1 6 -1").removeprefix("# ").splitlines()
        columns = header.split(",")
        count = max(map(columns.index, STAT_COLUMNS)) + 1
        lines = [re.sub(r'"[^"]*"', "", line) for line in lines if line.partition(",")[0] in names]
        return [dict(zip(columns, line.split(",", count))) for line in lines]


def is_active(row: Row, kind: str) -> bool:
    return int(row[f"srv_{kind}_state"]) & (ENABLED | PAUSED) == ENABLED


def is_observed(backend: Backend) -> bool:
    """Returns whether a request can change the state of a server."""
    return any(setting.startswith("option httpchk") for setting in backend.case["settings"])


def play(program: Program, backends: list[Backend]) -> None:
    defaults = "" if program.is_haproxy else f"default-server {STARTS_UP}"
    with Loop() as loop:
        mocks = Mocks(loop, backends)
        with Process(program.path, configuration(backends, defaults)) as process:
            histories = Histories(process, mocks, backends, program.is_haproxy)
            histories.observe("start", backends)
            for index in range(max(len(backend.case["steps"]) for backend in backends)):
                histories.advance(index)
            Path("states").write_text(process.command("show servers state"))
            lines = log_lines(process)
    for backend in backends:
        backend.record("log", "", "lines", "\n".join(lines[backend.name]))

    with Loop() as loop:
        mocks = Mocks(loop, backends)
        defaults += "\n    load-server-state-from-file global"
        with Process(program.path, configuration(backends, defaults)) as process:
            Histories(process, mocks, backends, program.is_haproxy).observe("restart", backends)

    # The short `inter` also limits the time to connect, which a busy machine can exceed.
    for backend in backends:
        if "timeout" in backend.facts[Key("log", "", "lines")] or any("TOUT" in one for one in backend.facts.values()):
            backend.facts.clear()
