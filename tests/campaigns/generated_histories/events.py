"""Carries out the events of a scenario."""
import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Iterator

import config
from config import Kind
from lab.namespaces import command_on, signal_members
from lab.waits import sleep_until, until
from nodes import WORK, Nodes, Outage, PlayError
from scenario import FAULTS, Event

FAILOVER_SECONDS = 1  # the time after a holder's failure in which a new request may fail or stall


class Events:
    def __init__(self, nodes: Nodes, program: str) -> None:
        self.nodes = nodes
        self.program = program
        self.history: list[str] = []

    def stages(self, event: Event) -> Iterator[None]:
        """Yields once when steps may run during the event, and once when they may run after it.

        The last stage brings back a node that is still away.
        """
        nodes = self.nodes
        holder = nodes.holder()
        standbys = [node for node in nodes.names if node != holder]
        by_role = {"holder": [holder], "standby": [standbys[event.standby % len(standbys)]], "all": nodes.names}
        targets = by_role.get(event.target) or event.target.split(",")
        role = event.target if event.target in by_role else "holder" if holder in targets else "standby"
        self.history.append(f"{event.kind} {role}{f' {event.seconds}s' * bool(event.seconds)} ({','.join(targets)})")

        if event.kind in FAULTS:
            yield from self._fail(event, targets[0])
        elif event.kind in ("step-down", "maintenance"):
            yield from self._move(event, holder)
        elif event.kind == "stop":
            yield
            nodes.stop(targets[0])
            yield
            nodes.start(targets[0])
        else:
            yield
            self._change(event, targets)
            yield

    def _move(self, event: Event, node: str) -> Iterator[None]:
        nodes = self.nodes
        yield
        nodes.operate(node, *(["step-down"] if event.kind == "step-down" else ["maintenance", "on"]))
        nodes.stop_keepalived(node)
        until(lambda: nodes.holder() != node, 6)
        if nodes.scenario.layout == "anycast":
            until(lambda: node not in nodes.announcers(), 6)
        yield
        if event.kind == "maintenance":
            nodes.operate(node, "maintenance", "off")
        nodes.start_keepalived(node)

    def _change(self, event: Event, targets: list[str]) -> None:
        nodes = self.nodes
        if event.kind == "push":
            self._push(targets)
        elif event.kind == "reload":
            self._reload(targets)
        else:
            for node in targets:
                nodes.install(node, self.program)
                if event.kind in ("new-worker", "upgrade-by-reload"):
                    self._replace_worker(event, node)
                else:
                    nodes.stop(node)
                    nodes.start(node)
                nodes.wait_until_whole()

    def _reload(self, targets: list[str]) -> None:
        for node in targets:
            self.nodes.proxies[node].send_signal(signal.SIGUSR2)
        time.sleep(1)

    def _replace_worker(self, event: Event, node: str) -> None:
        nodes = self.nodes
        if event.kind == "new-worker":
            (WORK / node / "node.cfg").write_text(config.node_file(len(self.history)))
        previous = nodes.worker(node)

        def is_replaced() -> bool:
            return nodes.worker(node) not in (previous, None)

        self._reload([node])
        if not until(is_replaced, 45, interval=0.25):
            raise PlayError(f"{node} starts no new worker: {nodes.log_tail(node)}")

    def _push(self, targets: list[str]) -> None:
        """Adds a backend that no client uses."""
        nodes = self.nodes
        directory = WORK / targets[len(self.history) % len(targets)]
        text = (directory / "haproxy.cfg").read_text() + f"backend pushed{len(self.history)}\n"
        if nodes.kind is not Kind.CLUSTER:
            for node in targets:
                (WORK / node / "haproxy.cfg").write_text(text)
            self._reload(targets)
            return

        # The trial must not judge the servers and clients that the parts make fail.
        (directory / "pushed.cfg").write_text(text)
        nodes.operate(directory.name, "push", "--watch", "1", "--min-up", "0", "pushed.cfg")

    def _fail(self, event: Event, node: str) -> Iterator[None]:
        nodes = self.nodes
        worker = nodes.worker(node)
        vips = tuple(vip for vip in nodes.scenario.vips if nodes.holder(vip) == node)
        began = time.monotonic()
        nodes.away.add(node)
        # The other nodes cannot tell a silence of 3 s from a death.
        nodes.outages.append(Outage(began, node, vips, is_death=event.seconds != 1))

        if event.kind in ("pause", "link-cut", "power-cut"):
            nodes.network.cut(node)
        if event.kind in ("pause", "power-cut"):
            signal_members(f"/run/netns/{node}", signal.SIGSTOP if event.kind == "pause" else signal.SIGKILL)
        elif event.kind == "crash":
            nodes.proxies[node].kill()
        if event.kind in ("crash", "worker-crash") and worker:
            with contextlib.suppress(ProcessLookupError):
                os.kill(worker, signal.SIGKILL)
        if not event.seconds:
            nodes.stop_keepalived(node)
            sleep_until(began + (FAILOVER_SECONDS if vips else 0.1))
        yield

        if event.seconds:
            sleep_until(began + event.seconds)
            nodes.network.reconnect(node)
            signal_members(f"/run/netns/{node}", signal.SIGCONT)
            nodes.away.discard(node)
        elif event.kind == "worker-crash":  # the service manager restarts the node
            nodes.proxies[node].wait(20)
            nodes.start(node)
        yield

        if event.kind == "power-cut":
            self._reset_kernel(node)
            nodes.network.reconnect(node)
        if event.kind in ("crash", "power-cut"):
            nodes.start(node)

    def _reset_kernel(self, node: str) -> None:
        """Removes what a reboot would remove. Some of it may not exist."""
        lines = ["nft flush ruleset", "ss -K -t state connected", "ip neigh flush all"]
        lines += [f"ip addr del {vip}/32 dev eth0" for vip in self.nodes.scenario.vips]
        subprocess.run(command_on(node, "sh", "-c", "\n".join(lines)), capture_output=True, check=False)
