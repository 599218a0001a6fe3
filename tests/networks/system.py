"""Runs commands and opens sockets in network namespaces, and waits for conditions."""

import ctypes
import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

_libc = ctypes.CDLL(None, use_errno=True)


class Failure(Exception):
    """A command has failed, or an expectation does not hold."""


def expect(condition: object, problem: str) -> None:
    if not condition:
        raise Failure(problem)


def wait_for[T](what: str, check: Callable[[], T], seconds: float = 30) -> T:
    """Calls `check` until it raises no error."""
    deadline, pause = time.monotonic() + seconds, 0.2
    while True:
        try:
            return check()
        except (Failure, OSError) as error:
            expect(time.monotonic() < deadline, f"not within {seconds} s: {what}: {error}")
        time.sleep(pause)
        pause = min(pause * 1.2, 1)


def run(command: str, stdin: str = "", allowed: int = 0) -> str:
    done = subprocess.run(command.split(), input=stdin, capture_output=True, text=True, check=False)
    has_worked = done.returncode == 0 or done.returncode == allowed and done.stdout
    expect(has_worked, f"{command}: {done.stderr.strip()}")
    return done.stdout


@contextmanager
def inside(namespace: str) -> Iterator[None]:
    """Moves this thread, and so its new sockets and processes, into a namespace."""
    with open("/proc/thread-self/ns/net") as before, open(f"/run/netns/{namespace}") as target:
        expect(_libc.setns(target.fileno(), 0) == 0, os.strerror(ctypes.get_errno()))
        try:
            yield
        finally:
            _libc.setns(before.fileno(), 0)


def new_socket(namespace: str, kind: socket.SocketKind = socket.SOCK_STREAM) -> socket.socket:
    with inside(namespace):
        created = socket.socket(socket.AF_INET, kind)
    created.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return created
