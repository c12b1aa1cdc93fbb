"""Sends the operator's runtime commands to the site's own socket."""
import re
import threading
import time

import pki
from config import Kind
from nodes import Nodes
from user import EXCUSED

LOCK = threading.Lock()  # a proxy has only one certificate transaction at a time
TEMPORARY_REFUSAL = re.compile("Not committed|not confirmed|unknown|No ongoing|in use|stopping|still has connections")
ATTEMPTS = 25


def send(nodes: Nodes, where: str, lines: list[str]) -> str:
    """Sends the lines to one node of a cluster, or to every HAProxy, and returns the responses.

    Lines that a failover interrupts are repeated. Their responses then depend on how far the first attempt got.
    """
    lines = list(map(pki.expand, lines))
    for attempt in range(ATTEMPTS):
        holder = nodes.holder()
        targets = sorted(set(nodes.names) - nodes.away, key=lambda node: (node == holder) != (where == "holder"))
        with LOCK:
            replies = [send_to(nodes, node, lines) for node in (targets[:1] if nodes.kind is Kind.CLUSTER else targets)]
        if not any(reply is None or TEMPORARY_REFUSAL.search(reply) for reply in replies):
            return EXCUSED if attempt else replies[0] or "done"
        # A node that is down for the rest of the phase cannot confirm anything.
        if attempt > 2 and any("(it is unreachable)" in (reply or "") for reply in replies):
            break
        time.sleep(0.2)
    return f"refused: {replies}"


def send_to(nodes: Nodes, node: str, lines: list[str]) -> str | None:
    """Returns the responses on one line, or None if one is missing. The number from `prepare` replaces the word VERSION."""
    words: list[str] = []
    version = "VERSION"
    for line in lines:
        if (reply := nodes.command(node, line.replace("VERSION", version))) is None:
            return None
        if found := re.match(r"New version created: (\d+)", reply):
            version = found[1]
        else:
            words += reply.split()
    return " ".join(words)
