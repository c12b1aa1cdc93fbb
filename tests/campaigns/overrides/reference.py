"""One lb that never dies, as a check of the model. It stores values instead of overrides, and carries them over a reload."""

from collections.abc import Iterable

from model import Key, Value, Values, overlay, visible


class Reference:
    def __init__(self, files: Values) -> None:
        self.files = files
        self.values = dict(files)
        # The value that each timer restores.
        self.timers: Values = {}
        # The settings of the servers from `add server`.
        self.added: Values = {}

    def in_force(self) -> Values:
        return visible(overlay(self.values, {}))

    def add_server(self, settings: Values) -> None:
        self.values |= settings
        self.added |= {key: value for key, value in settings.items() if key[1] != "line"}

    def write(self, key: Key, value: Value, is_timed: bool = False) -> None:
        earlier = self.timers.pop(key, self.values.get(key))
        if is_timed:
            self.timers[key] = earlier
        if key[1] == "line" and value is None:
            self.reset([other for other in self.values if other[0] == key[0]])
        self.values[key] = value

    def load(self, files: Values) -> None:
        changed = {key for key in {*self.files, *files} if self.files.get(key) != files.get(key)}
        adopted = {key for key in changed if key in self.added and self.added.pop(key) == files.get(key)}
        self.files = files
        self.reset(changed - adopted)

    def reset(self, keys: Iterable[Key]) -> None:
        for key in keys:
            self.values[key] = self.files.get(key)
            self.timers.pop(key, None)
            self.added.pop(key, None)

    def expire(self) -> None:
        self.values |= self.timers
        self.timers = {}
