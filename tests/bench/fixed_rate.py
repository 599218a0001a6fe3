"""Latency at a fixed request rate.

Each request is timed from when it was due, so a stall counts for every request that it delays.
"""

import math
import select
import socket
import time
from collections import deque

import load
from paths import Path
from processes import BenchError

CONNECTIONS = 16
TIMEOUT_SECONDS = 10
PERCENTILES = {"p50": 0.5, "p99": 0.99, "p999": 0.999}


def latency(path: Path, web: object, rate: int, seconds: int, workdir: str) -> dict[str, float]:
    request = f"GET / HTTP/1.1\r\nHost: {path.web[0]}\r\n\r\n".encode()
    with load.IdleConnections(path, CONNECTIONS) as pool:
        try:
            _send(pool.sockets, request, rate, 1)
            times = sorted(_send(pool.sockets, request, rate, seconds))
        except OSError as error:
            raise BenchError(f"{path.name}: a request failed: {error}\n{path.logs()}") from error
    return {
        f"latency.{name}_us": times[math.ceil(share * len(times)) - 1] * 1e6
        for name, share in PERCENTILES.items()
    }


def _send(sockets: list[socket.socket], request: bytes, rate: int, seconds: int) -> list[float]:
    """The latency of each request in seconds, including any wait for a free connection."""
    free, start = deque(sockets), time.monotonic()
    schedule = deque(start + number / rate for number in range(1, rate * seconds + 1))
    pending: dict[socket.socket, tuple[float, bytearray]] = {}
    times = []
    while schedule or pending:
        while schedule and free and schedule[0] <= time.monotonic():
            peer = free.popleft()
            pending[peer] = schedule.popleft(), bytearray()
            peer.sendall(request)
        can_send = schedule and free
        wait = max(schedule[0] - time.monotonic(), 0) if can_send else TIMEOUT_SECONDS
        # Unlike poll and epoll, select does not round the timeout up to a millisecond.
        readable = select.select(list(pending), [], [], wait)[0]
        if not readable and not can_send:
            raise TimeoutError(f"no response in {TIMEOUT_SECONDS} s")
        for peer in readable:
            due, response = pending[peer]
            if load.read_part(peer, response):
                times.append(time.monotonic() - due)
                del pending[peer]
                free.append(peer)
    return times
