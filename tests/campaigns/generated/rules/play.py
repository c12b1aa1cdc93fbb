"""Plays a case on one program, one exchange at a time."""
import re
import time
from dataclasses import replace

from framework import Facts, Key, Program
from lab import messages, sockets
from lab.http1 import Http1
from lab.http2 import Http2
from lab.proxy import NotStarted, Process

from . import choices, fixture, records, stepwise
from .case import COOKIE_JAR, NOTE_LAYER, TIMEOUT_SECONDS, TLS_PORT, Client, Exchange, Site
from .message import checked, facts_of, request_of, server_name
from .origin import Origin

RUNS = Key("start", "", "runs")
MAX_CLOSE_POLLS = 12


def play(program: Program, site: Site, origin: Origin) -> Facts | None:
    try:
        with Process(program.path, fixture.render(site.lines, program.variant)) as process:
            return observe(process, program.variant, site, origin)
    except NotStarted as error:
        return {RUNS: "no: " + " ".join(re.findall(r"(?:ALERT\] +\(\d+\)|panicked)(.*)", str(error)))}
    except TimeoutError:
        return None


def observe(process: Process, variant: str, site: Site, origin: Origin) -> Facts:
    facts = {RUNS: "yes"}
    try:
        if site.is_stepwise:
            facts |= stepwise.run(process, site)
        else:
            facts |= Conversation(process, variant, origin).run(site)
        facts |= tables(process, site)
        counters = records.counters(process)
    except ConnectionError:
        return {RUNS: "no: it has crashed"}

    process.stop()
    if panic := re.search(r"panicked.*", process.errors()):
        facts[Key("invariant", "", "no panic")] = panic[0]
    return facts | records.logs(process.output().replace("HTTP/3.0", "HTTP/2.0")) | counters


def tables(process: Process, site: Site) -> Facts:
    facts = records.tables(process)
    if site.is_stepwise and any("inspect-delay" in line for line in site.lines):
        # While a rule waits, the rules run again at each event. Their number is no part of the contract.
        facts |= {key: "positive" for key, value in facts.items() if key.name in ("gpc0", "gpc1") and value != "0"}
    return facts


class Conversation:
    """The open connections and the cookies of a case's clients."""

    def __init__(self, process: Process, variant: str, origin: Origin) -> None:
        self.process = process
        self.variant = variant
        self.origin = origin
        self.connections = {}
        self.cookies = {"first": "visit"}

    def run(self, site: Site) -> Facts:
        exchanges = site.exchanges
        evictions = choices.Evictions(self.process, site.lines)
        backends = choices.Backends(self.process, site.lines)

        facts = {}
        for number, exchange in enumerate(exchanges):
            if self.variant == "reload" and number in (len(exchanges) // 2, len(exchanges) - 1):
                if not self.process.reload():
                    facts[Key("invariant", "", "reloads")] = "no"

            is_first = exchange.client not in self.connections and exchange.client.version != "2"
            facts[Key(NOTE_LAYER, str(number), "first")] = str(is_first)
            self.origin.expect(exchange)
            received = self._exchange(self._with_cookies(exchange))
            self.process.wait_until_idle()
            for layer, fields in (("client", received), ("server", self.origin.facts())):
                facts |= {Key(layer, str(number), name): value for name, value in fields.items()}
            facts |= evictions.after_exchange(str(number))
            facts |= backends.after_exchange(str(number), exchange.target, is_first)
            if received["status"] == "hangs":
                break

        for client in list(self.connections):
            self._close(client)
        return facts

    def _with_cookies(self, exchange: Exchange) -> Exchange:
        cookies = "; ".join(map("=".join, self.cookies.items()))
        headers = tuple((name, cookies if value == COOKIE_JAR else value) for name, value in exchange.headers)
        return replace(exchange, headers=headers)

    def _exchange(self, exchange: Exchange) -> dict[str, str]:
        client = exchange.client
        try:
            if client not in self.connections:
                self.connections[client] = self._connect(exchange)
                # Otherwise chance decides whether the rules of a TCP frontend see the request.
                self.process.wait_until_idle()
            # The request leaves in one write, so that rules see its body at a defined time.
            final = self.connections[client].send(request_of(exchange))
            self.connections[client].receive()
            checked(final)
        except (OSError, ValueError) as error:
            self._close(client)
            return {"status": "hangs" if isinstance(error, TimeoutError) else "closed"}

        for name, value in final.headers:
            if name == "set-cookie":
                cookie, _, content = value.partition(";")[0].partition("=")
                self.cookies[cookie] = content
        if exchange.last or self.connections[client].is_closing:
            self._close(client)
        return {"status": final.status, **facts_of(final), "interim": str(final.interim)}

    def _connect(self, exchange: Exchange) -> messages.Client:
        client = exchange.client
        address = "127.0.0.1", client.port
        has_tls = client.port == TLS_PORT
        if self.variant == "http3" and has_tls:
            from lab.http3 import Http3  # Only this variant needs aioquic.

            return Http3(sockets.connect_udp(address, TIMEOUT_SECONDS, client.source), server_name(exchange))

        connection = sockets.connect(address, TIMEOUT_SECONDS, client.source)
        if has_tls:
            context = sockets.shared_tls_context("h2" if client.version == "2" else "http/1.1")
            connection = context.wrap_socket(connection, server_hostname=server_name(exchange))
        return Http2(connection, "https" if has_tls else "http") if client.version == "2" else Http1(connection)

    def _close(self, client: Client) -> None:
        """Closes a connection, and waits until the proxy has ended its session."""
        self.process.wait_until_idle()
        if client in self.connections:
            self.connections.pop(client).close()

        for poll in range(MAX_CLOSE_POLLS):
            time.sleep(0.003 * poll)
            self.process.wait_until_idle()
            sessions = sum(int(row["scur"]) for row in self.process.statistics("site 1 -1") if row["type"] == "0")
            if sessions <= len(self.connections):
                return
