"""Threads and waits."""
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

T = TypeVar("T")


class PlayError(Exception):
    """A failure after which a play cannot continue, such as a cluster without a holder."""


def background(function: Callable[..., T], *arguments: object) -> Future[T]:
    """Runs a function on a new thread, which inherits the caller's network namespace."""
    future: Future[T] = Future()

    def work() -> None:
        try:
            future.set_result(function(*arguments))
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=work, daemon=True).start()
    return future


def until(condition: Callable[[], T], seconds: float, interval: float = 0.05) -> T:
    """Returns the condition's first true value, or its last value after `seconds`."""
    deadline = time.monotonic() + seconds
    while not (value := condition()) and time.monotonic() < deadline:
        time.sleep(interval)
    return value


def sleep_until(moment: float) -> None:
    time.sleep(max(0, moment - time.monotonic()))
