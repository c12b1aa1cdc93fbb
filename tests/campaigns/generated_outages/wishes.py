"""The application that clients and servers speak over every protocol."""
from dataclasses import dataclass

RESPONSE_SIZE = 1200


@dataclass(frozen=True)
class Wish:
    """What a client wants. A request carries it as its path, or at the start of a line."""

    route: str
    client: int
    number: int
    hold_ms: int  # how long a healthy server takes

    @property
    def path(self) -> str:
        return f"/{self.route}/{self.client}/{self.number}/{self.hold_ms}"

    @property
    def content(self) -> bytes:
        """The only response that fulfils the wish."""
        return self.path.encode().ljust(RESPONSE_SIZE - 1, b".") + b"\n"

    @staticmethod
    def parse(path: str) -> "Wish | None":
        match path.split("/"):
            case ["", route, *numbers] if len(numbers) == 3 and all(number.isdecimal() for number in numbers):
                return Wish(route, *map(int, numbers))
        return None
