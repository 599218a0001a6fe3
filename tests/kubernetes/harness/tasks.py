"""Runs programs and threads, and waits for conditions."""

import subprocess
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .api import ApiError

POLL_SECONDS = 0.5


class StepFailed(Exception):
    """A test cannot continue."""


def run(*command: str | Path, stdin: str = "", check: bool = True) -> str:
    """Returns the standard output. Without `check`, returns all output whatever the status."""
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    if check and done.returncode:
        raise StepFailed(f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}")
    return done.stdout if check else done.stdout + done.stderr


def concurrently[T, R](function: Callable[[T], R], items: Iterable[T], limit: int = 128) -> list[R]:
    with ThreadPoolExecutor(limit) as pool:
        return list(pool.map(function, items))


def wait_for[T](what: str, condition: Callable[[], T | None], seconds: float = 120) -> T:
    """Returns the first true result of `condition`. An unavailable server counts as false."""
    deadline = time.monotonic() + seconds
    while True:
        cause = ""
        try:
            if result := condition():
                return result
        except (ApiError, OSError, StepFailed) as error:
            cause = f" ({error})"
        if time.monotonic() > deadline:
            raise StepFailed(f"not within {seconds} s: {what}{cause}")
        time.sleep(POLL_SECONDS)


def converge[T](observe: Callable[[], T], expected: T, seconds: float) -> T:
    """Observes until the result is the expected one or the time is over; returns the last one."""
    deadline = time.monotonic() + seconds
    while True:
        # A slow observation that began before the deadline does not show the state after it.
        is_last = time.monotonic() >= deadline
        if (seen := observe()) == expected or is_last:
            return seen
        time.sleep(POLL_SECONDS)
