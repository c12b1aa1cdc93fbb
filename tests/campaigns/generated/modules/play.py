"""Plays a case on one program. The place of a fact is the number of its step, or `start`."""
import re
import socket
import time
from collections import defaultdict
from collections.abc import Iterable
from dataclasses import replace

from framework import Facts, Key, Program
from lab.messages import Message
from lab.proxy import NotStarted

from . import files, logs, statistics
from .case import (
    HOME, PROXY, Command, Connection, Datagram, Exchange, Pause, Reload, Restart, Site, Step, without_prefix,
)
from .clients import Clients, converse, decoded_body
from .mocks.stage import Stage
from .mocks.syslog import Syslog
from .proxies import Proxies
from .scheduling import Delay
from .values import Observations, brief, escaped, of_headers

START = "start"
# The errors of a program that does not run the case. The fact is missing otherwise.
ERRORS = Key("start", START, "errors")
# Joins the values of a name that was observed several times in one step.
SEPARATOR = " ¦ "
AGE_STEP_SECONDS = 20


class Late(Exception):
    """The machine was so busy that a timer may have changed the result."""


def play(program: Program, haproxy: Program, site: Site, stage: Stage) -> Facts | None:
    """If lb refuses optional lines, that is a fact, and the rest of the case is played without them."""
    refusals: Facts = {}
    while True:
        try:
            with Syslog() as syslog, Proxies(program, haproxy, site) as proxies:
                return refusals | Play(site, stage, syslog, proxies).run()
        except Late:
            return None
        except NotStarted as error:
            errors = str(error)

        refused = files.refused_entries(site, errors)
        if program.is_haproxy or not refused:
            return refusals | {ERRORS: errors}
        alert = re.findall(r"\[ALERT\].*?\.cfg:\d+\]?[ :]*(.*)", errors)[0]
        refusals |= {Key("start", START, f"line <{escaped(without_prefix(entry))}>"): alert for entry in refused}
        site = replace(site, files=files.without_entries(site, refused))


class Play:
    def __init__(self, site: Site, stage: Stage, syslog: Syslog, proxies: Proxies) -> None:
        self.site = site
        self.stage = stage
        self.syslog = syslog
        self.proxies = proxies
        self.clients = Clients(site.keep_alive)
        self.place = START
        self.values: dict[Key, list[str]] = defaultdict(list)

    def run(self) -> Facts:
        self.stage.exchange = Exchange()
        self.stage.messages.clear()
        self.stage.wait_for_proxy = self.proxies.settle
        try:
            self.proxies.start_all()
            self._collect()
            for number, step in enumerate(self.site.steps):
                self.place = str(number)
                self._play_step(step)
        except OSError as error:
            # The admin socket of a program that has crashed or hangs.
            self._note("invariant", [("program responds", type(error).__name__)])
        finally:
            self.clients.close()
        return {key: SEPARATOR.join(values) for key, values in self.values.items()}

    def _note(self, layer: str, observations: Iterable[tuple[str, str]]) -> None:
        """Stores facts. A name that ends with a label such as `x7` is followed by the line that has the label."""
        for name, value in observations:
            if label := re.search(r"(?:^| )(x\d+)$", name):
                name += f" <{self.site.source_of(label[1])}>"
            self.values[Key(layer, self.place, name)].append(escaped(value))

    def _play_step(self, step: Step) -> None:
        delay = Delay(self.proxies.pids())
        match step:
            case Exchange():
                self._exchange(step)
            case Command():
                self._command(step)
            case Connection():
                self._note("client", [("bytes", brief(converse(step, self.proxies.settle)))])
            case Datagram():
                with socket.socket(type=socket.SOCK_DGRAM) as sender:
                    sender.sendto(step.text.encode("latin1"), (HOME, step.port))
            case Pause():
                time.sleep(step.seconds)
            case Restart():
                self.proxies.start(step.process)
            case Reload():
                self.clients.close()
                self.proxies.reload()

        self._collect()
        if not isinstance(step, Restart | Reload) and delay.exceeds(self.site.max_delay):
            raise Late

    def _collect(self) -> None:
        """Waits for the remaining effects of a step, and notes what the mocks have received."""
        self.proxies.settle()
        if not self.proxies.running[PROXY].is_running():
            raise ProcessLookupError
        self._note("peer", self.proxies.replicate())
        self._note("syslog", logs.facts(self.syslog.take(), self.proxies.pids()))
        self._note("script", self.proxies.printed())
        self._note("server", self.stage.take())

    def _exchange(self, step: Exchange) -> None:
        self.stage.exchange = step
        received = self.clients.exchange(step.request)
        observations = of_response(received)
        if step.returns_statistics:
            observations = [(name, value) for name, value in observations if name != "header content-length"]
            self._note("figure", statistics.figures(decoded_body(received).decode("latin1")))
        else:
            observations += of_body(received)
        self._note("client", observations)

    def _command(self, step: Command) -> None:
        reply = self.proxies.running[step.process].command(step.text)
        layer = "command" if step.process == PROXY else "peer"
        if step.returns_statistics:
            self._note("figure", statistics.figures(reply))
        elif step.text.startswith("show table"):
            self._note(layer, statistics.of_table(reply))
        else:
            self._note(layer, [("reply", re.sub(r"0x[0-9a-f]+", "ID", reply).strip())])


def of_response(received: Message) -> Observations:
    reason = received.line[len("HTTP/1.1 200 "):]
    observations = [("status", received.status or "none"), ("reason", reason), ("end", received.end)]
    observations += [("interim", head.status) for head in received.interim]
    for name, value in of_headers(received.headers):
        if name == "header age" and value.isdigit():
            value = str(int(value) // AGE_STEP_SECONDS * AGE_STEP_SECONDS)
        elif name == "header date" and " 2022 " not in value:  # The mocks send only dates of that year.
            value = "now"
        observations.append((name, value))
    return observations + of_headers(received.trailers, "trailer")


def of_body(received: Message) -> Observations:
    """Masks the number of a cached page's copy if the header X-Copy has it, so that copies can be compared."""
    body = decoded_body(received)
    if copy := received.header("x-copy"):
        body = body.replace(f"copy {copy} of".encode(), b"copy NN of")
    return [("body", brief(body))]
