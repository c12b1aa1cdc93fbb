"""The state that a play shares with the threads of the mocks."""
from collections.abc import Callable
from dataclasses import dataclass, field

from ..case import Exchange
from ..values import Observations


@dataclass
class Stage:
    exchange: Exchange = field(default_factory=Exchange)
    # What the mocks have received in the current step.
    messages: list[Observations] = field(default_factory=list)
    # Waits until the proxy has handled its input.
    wait_for_proxy: Callable[[], None] = lambda: None

    def take(self) -> Observations:
        """Returns and forgets the messages. One that arrives again unchanged, as in a retry, is only counted."""
        messages = self.messages
        self.messages = []
        distinct = [message for index, message in enumerate(messages) if message not in messages[:index]]
        observations = [observation for message in distinct for observation in message]
        if repeats := len(messages) - len(distinct):
            observations.append(("repeats", str(repeats)))
        return observations
