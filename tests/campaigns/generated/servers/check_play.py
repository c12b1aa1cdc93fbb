"""Plays the first health check of each server, and records what the server receives and the verdict."""
import contextlib
import re
import socket
from collections import defaultdict

from framework import Program
from lab.proxy import Process

from .stage import Backend, Loop, configuration, log_lines, owner, receive, server_states

COLUMNS = ["status", "check_health", "check_status", "check_code", "last_chk", "chkfail", "chkdown"]
PROXY_HEADER = re.compile(rb"PROXY [^\n]*\n|\r\n\r\n\0\r\nQUIT\n(..\0\0|..\0\x0c.{12})", re.DOTALL)
NOT_CHECKED_YET = "1"


class Dialogue:
    """A connection that sends a greeting, then a reply to each message, and its FIN together with the last reply."""

    def __init__(self, loop: Loop, connection: socket.socket, replies: list[str]) -> None:
        self.loop = loop
        self.connection = connection
        self.replies = list(replies)
        self.received = b""
        self.is_open = True
        self.destination = "{}:{}".format(*connection.getsockname())
        self.source = ("", 0)
        with contextlib.suppress(OSError):
            self.source = connection.getpeername()

        loop.watch(connection, self._read)
        self._reply()

    def _read(self) -> None:
        data = receive(self.connection)
        self.received += data
        if not data:
            self.is_open = False
            self.loop.close(self.connection)
        elif self.replies and not PROXY_HEADER.fullmatch(data):
            self._reply()

    def _reply(self) -> None:
        reply = self.replies.pop(0).encode("latin1")
        with contextlib.suppress(OSError):
            self.connection.sendall(reply, 0 if self.replies else socket.MSG_MORE)
            if not self.replies:
                self.connection.shutdown(socket.SHUT_WR)

    def __str__(self) -> str:
        host, port = self.source
        received = self.received.replace(b" %d " % port, b" PORT ")
        return f"{host} to {self.destination} {received}"


def play(program: Program, backends: list[Backend]) -> None:
    replies = {}
    for backend in backends:
        for server in backend.case["servers"]:
            replies[backend.name, server["line"].split()[1]] = server["replies"]
    dialogues = defaultdict(list)

    def accept(connection: socket.socket) -> None:
        server = owner(connection)
        dialogues[server].append(Dialogue(loop, connection, replies[server]))

    def is_finished() -> bool:
        if any(dialogue.is_open for some in dialogues.values() for dialogue in some):
            return False
        states = server_states(process).values()
        return all(row["srv_check_status"] != NOT_CHECKED_YET for rows in states for row in rows)

    with Loop() as loop:
        loop.listen(8080, accept)
        loop.listen(8081, accept)
        with Process(program.path, configuration(backends)) as process:
            loop.wait(is_finished, pause=0.05)
            loop.drain()

            by_name = {backend.name: backend for backend in backends}
            for row in process.statistics("-1 4 -1"):
                backend = by_name[row["pxname"]]
                server = row["svname"]
                backend.record("server", server, "check", ", ".join(map(str, dialogues[backend.name, server])))
                backend.record_row("verdict", server, row, COLUMNS)
            lines = log_lines(process)

    # The checks finish in any order, which also decides how many servers are left.
    for backend in backends:
        texts = [re.sub(r" \d active and .*", "", line) for line in lines[backend.name] if "no server" not in line]
        backend.record("log", "", "lines", "\n".join(sorted(texts)))
