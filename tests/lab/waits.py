"""Waits for conditions, and threads that run meanwhile."""
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import TypeVar

T = TypeVar("T")
Errors = tuple[type[Exception], ...]
MAX_BACKOFF_SECONDS = 1


def attempts(timeout: float, interval: float, backoff: float) -> Iterator[None]:
    """Yields at once, and then after each pause. A pause grows by the share `backoff` of the time spent so far."""
    started = time.monotonic()
    yield
    while (elapsed := time.monotonic() - started) < timeout:
        time.sleep(interval + min(backoff * elapsed, MAX_BACKOFF_SECONDS))
        yield


def until(condition: Callable[[], T], timeout: float, interval: float = 0.05, backoff: float = 0) -> T:
    """Returns the condition's first true value, or its last value after `timeout` seconds."""
    for _ in attempts(timeout, interval, backoff):
        if value := condition():
            break
    return value


def wait_until(
    condition: Callable[[], T], what: str, timeout: float = 60, interval: float = 0.001, backoff: float = 0.25,
    ignoring: Errors = (),
) -> T:
    """Returns the condition's first true value, or raises `TimeoutError`. The errors in `ignoring` count as false."""
    last: object = None
    for _ in attempts(timeout, interval, backoff):
        try:
            if value := condition():
                return value
            last = value
        except ignoring as error:
            last = error
    raise TimeoutError(f"waited {timeout} s for {what}; last result: {last}")


def retry(action: Callable[[], T], errors: Errors, timeout: float) -> T:
    """Repeats an action until it raises none of `errors`, and returns its result. The last error is passed on."""
    for _ in attempts(timeout, interval=0.05, backoff=0.5):
        try:
            return action()
        except errors as error:
            last = error
    raise last


def sleep_until(moment: float) -> None:
    time.sleep(max(0, moment - time.monotonic()))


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
