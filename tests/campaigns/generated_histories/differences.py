"""A step whose outcome differs from HAProxy's, and the differences that the cluster's design accepts."""
from collections.abc import Callable
from dataclasses import dataclass

from connection import Sighting
from part import Part, Step
from scenario import EVENT
from steps import Outcome

ACCESS_FEATURES = ("rate", "connections", "ban", "expiry", "full", "large", "client_certificates")


def served(outcome: Outcome) -> int:
    return sum(outcome.get(key, 0) for key in ("200", "404", "open", "at once")) if isinstance(outcome, dict) else 0


@dataclass(frozen=True)
class Difference:
    part: Part
    step: Step
    expected: Outcome
    got: Outcome
    expected_entry: dict[str, int]
    entry: dict[str, int]
    earlier: list[Sighting]  # the user's responses before this step
    current: list[Sighting]  # and those in it

    @property
    def excess(self) -> int:
        """How many more requests or sessions were served than by HAProxy."""
        return served(self.got) - served(self.expected)

    @property
    def direction(self) -> str:
        if self.part.feature not in ACCESS_FEATURES or self.step.verb == "command":
            return "differs"
        return "admits" if self.excess > 0 else "fails" if self.has_failures else "denies"

    @property
    def has_failures(self) -> bool:
        """Whether a client saw anything but the statuses and closes with which the part admits and denies."""
        usual = {"200", "403", "404", "429", "open", "at once"}
        if "conn_rate" in self.part.traits or self.part.feature == "client_certificates":
            usual.add("ended")
        return not isinstance(self.got, dict) or not usual.issuperset(self.got)

    @property
    def has_new_process(self) -> bool:
        """Whether another process has served this step than the user's previous one."""
        return bool(self.earlier and self.current) and self.earlier[-1].process != self.current[0].process

    def accepted_as(self) -> str | None:
        return next((name for name, explains in ACCEPTED.items() if explains(self)), None)


def several_nodes_at_once(difference: Difference) -> bool:
    """A client exceeds a limit by at most what other nodes served too shortly before one of its requests."""
    lag = difference.part.scenario.lag
    sightings = difference.earlier + difference.current

    def unreported(last: Sighting) -> int:
        return sum(other.process != last.process and last.began - lag < other.ended and other.began < last.ended for other in sightings)

    if difference.part.feature not in ("rate", "connections") or difference.has_failures:
        return False
    counters = [name for name in difference.expected_entry if name not in ("gpc0", "gpt0")]
    if any(difference.entry.get(name, 0) < difference.expected_entry[name] for name in counters):
        return False  # a count was lost, not just late
    return 0 < difference.excess <= max(map(unreported, difference.current), default=0)


def empty_cache(difference: Difference) -> bool:
    """The next holder's cache is empty."""
    return difference.part.feature == "cache" and str(difference.got).startswith("edition") and difference.has_new_process


def session_without_ticket(difference: Difference) -> bool:
    """A TLS session without a ticket needs a new handshake on another node or, as in HAProxy, after a reload."""
    part, phase = difference.part, difference.step.phase
    follows_reload = phase >= EVENT and part.scenario.events[(phase - EVENT) // 3].kind in ("reload", "push")
    is_lost = (difference.expected, difference.got) == ("resumed", "full handshake")
    return "no-tls-tickets" in part.traits and is_lost and (difference.has_new_process or follows_reload)


def maxconn_while_draining(difference: Difference) -> bool:
    """A server's `maxconn` counts for the node that drains, and again for the new holder."""
    processes = {sighting.process for sighting in difference.earlier + difference.current}
    is_doubled = difference.part.feature == "slots" and 0 < difference.excess <= difference.part.limit
    return is_doubled and len(processes) > 1 and not difference.has_failures


def write_during_drain(difference: Difference) -> bool:
    """A client's idle connection leads to the former holder, just after the client has made a write on the new one."""
    if difference.part.feature != "ban" or "keep-alive" not in str(difference.step) or not difference.has_new_process:
        return False
    write, request = difference.earlier[-1], difference.current[0]
    was_seen_before = any(sighting.process == request.process for sighting in difference.earlier)
    return was_seen_before and not difference.has_failures and request.began < write.ended + difference.part.scenario.lag


def session_of_old_worker(difference: Difference) -> bool:
    """As in HAProxy, `shutdown sessions` does not reach a worker that a reload has replaced."""
    step = difference.step
    return step.verb == "count_survivors" and difference.part.scenario.events[step.phase // 3].kind == "new-worker"


def repeated_deletion(difference: Difference) -> bool:
    """Repeating a stored command is no error, because its first outcome may have been unknown."""
    step = difference.step
    same = [other for other in difference.part.steps if other.verb == "command" and other.arguments[1:] == step.arguments[1:]]
    return (difference.expected, difference.got) == ("Key not found.", "done") and same[0] is not step


def peer_misses_clear(difference: Difference) -> bool:
    """The peers protocol has no deletions, so `clear table` names a node that is down."""
    return difference.part.peers == "edge" and "clear table" in str(difference.step) and "(it is unreachable)" in str(difference.got)


ACCEPTED: dict[str, Callable[[Difference], bool]] = {
    "several-nodes-at-once": several_nodes_at_once,
    "empty-cache": empty_cache,
    "session-without-ticket": session_without_ticket,
    "maxconn-while-draining": maxconn_while_draining,
    "write-during-drain": write_during_drain,
    "session-of-old-worker": session_of_old_worker,
    "repeated-deletion": repeated_deletion,
    "peer-misses-clear": peer_misses_clear,
}
