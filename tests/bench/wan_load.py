"""Traffic for the emulated link. Both ends of a transfer are in this process, so they share a
clock."""

import bisect
import contextlib
import math
import os
import selectors
import socket
import threading
import time
from collections.abc import Callable
from typing import Any

import backends
from processes import BenchError
from wan_network import RATE_MBIT

REQUEST = b"GET / HTTP/1.1\r\nHost: web.bench\r\n\r\n"
BLOCK = bytes(1 << 20)
Address = tuple[str, int]


def connect_both_ends(
    address: Address, listener: socket.socket
) -> tuple[socket.socket, socket.socket]:
    """Connects to `address`, which leads to `listener`. Returns the client and the server end."""
    client = socket.create_connection(address, timeout=30)
    # The zero byte tells protocol detection that this is not HTTP.
    token = b"\0" + os.urandom(7)
    client.sendall(token)
    listener.settimeout(30)
    while True:
        server, _ = listener.accept()
        server.settimeout(30)
        # Skip health checks, which send nothing.
        with contextlib.suppress(ConnectionError):
            if server.recv(8, socket.MSG_WAITALL) == token:
                return client, server
        server.close()


def reset(end: socket.socket) -> None:
    """Closes without delivering queued data, which would disturb the next measurement."""
    end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
    end.close()


class Background:
    """Calls each of `steps` repeatedly on a thread of its own, until the context is left."""

    def __init__(self, *steps: Callable[[], object]) -> None:
        self.stopping = False
        self.errors: list[Exception] = []
        self.threads = [threading.Thread(target=self._repeat, args=[step]) for step in steps]

    def _repeat(self, step: Callable[[], object]) -> None:
        try:
            while not self.stopping:
                with contextlib.suppress(TimeoutError):
                    step()
        except (OSError, BenchError) as error:
            self.errors.append(error)

    def __enter__(self) -> Any:
        self.began = time.monotonic()
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping = True
        for thread in self.threads:
            thread.join()
        self.close()
        if self.errors:
            raise BenchError(f"a connection broke: {self.errors[0]}")

    def close(self) -> None:
        raise NotImplementedError


class Transfer(Background):
    """Sends as fast as possible, and records when the data arrives."""

    def __init__(self, sender: socket.socket, receiver: socket.socket) -> None:
        super().__init__(lambda: sender.send(BLOCK), self._receive)
        self.ends = sender, receiver
        self.buffer = bytearray(len(BLOCK))
        self.times, self.totals = [time.monotonic()], [0]
        for end in self.ends:
            end.settimeout(0.1)

    def _receive(self) -> None:
        count = self.ends[1].recv_into(self.buffer)
        if count == 0:
            raise BenchError("the transfer ended early")
        self.totals.append(self.totals[-1] + count)
        self.times.append(time.monotonic())

    def close(self) -> None:
        for end in self.ends:
            reset(end)

    def mbit(self, start: float, end: float) -> float:
        """The goodput between two points in time."""
        first, last = (self.totals[max(bisect.bisect(self.times, t) - 1, 0)] for t in (start, end))
        return (last - first) * 8 / (end - start) / 1e6

    def seconds_to_full_speed(self, window: float) -> float | None:
        """The time until a whole `window` has carried 80% of the link's rate."""
        for at in self.times:
            if self.mbit(at - window, at) >= 0.8 * RATE_MBIT:
                return at - self.began
        return None


class Requests(Background):
    """Keep-alive connections that each send a request when the previous response is complete."""

    def __init__(self, address: Address, count: int) -> None:
        super().__init__(self._step)
        self.selector = selectors.DefaultSelector()
        self.times: list[float] = []
        self.latencies: list[float] = []
        for _ in range(count):
            end = socket.create_connection(address, timeout=30)
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.selector.register(end, selectors.EVENT_READ, [time.monotonic(), b""])
            end.sendall(REQUEST)

    def _step(self) -> None:
        for key, _ in self.selector.select(0.1):
            end: Any = key.fileobj
            if not (part := end.recv(65536)):
                raise BenchError("the server closed a keep-alive connection")
            key.data[1] += part
            if len(key.data[1].partition(b"\r\n\r\n")[2]) >= backends.BODY_BYTES:
                now = time.monotonic()
                self.times.append(now)
                self.latencies.append(now - key.data[0])
                key.data[:] = now, b""
                end.sendall(REQUEST)

    def since(self, start: float) -> list[float]:
        return self.latencies[bisect.bisect(self.times, start) :]

    def close(self) -> None:
        for key in list(self.selector.get_map().values()):
            end: Any = key.fileobj
            reset(end)
        self.selector.close()


class SlowReaders(Background):
    """Downloads whose clients read 16 KiB twice a second, while their servers send all they can."""

    def __init__(self, pairs: list[tuple[socket.socket, socket.socket]]) -> None:
        super().__init__(self._step)
        self.pairs = pairs
        for client, server in pairs:
            client.setblocking(False)
            server.setblocking(False)

    def _step(self) -> None:
        for client, server in self.pairs:
            with contextlib.suppress(BlockingIOError):
                client.recv(16 << 10)
            with contextlib.suppress(BlockingIOError):
                while True:
                    server.send(BLOCK)
        time.sleep(0.5)

    def close(self) -> None:
        for pair in self.pairs:
            for end in pair:
                reset(end)


def first_byte_seconds(address: Address) -> float:
    """The time from the application's connect to the first byte of a successful response."""
    began = time.monotonic()
    with socket.create_connection(address, timeout=30) as end:
        end.sendall(REQUEST)
        head = end.recv(65536)
        took = time.monotonic() - began
    if not head.startswith(b"HTTP/1.1 200"):
        raise BenchError(f"the first request to {address} failed: {head[:300]!r}")
    return took


def longest_pause(times: list[float], start: float, end: float) -> float:
    """The longest time without an event that overlaps the interval."""
    inside = times[max(bisect.bisect(times, start) - 1, 0) : bisect.bisect(times, end)] + [end]
    return max((inside[at] - inside[at - 1] for at in range(1, len(inside))), default=end - start)


def percentile(values: list[float], percent: float) -> float:
    """The nearest-rank percentile."""
    if not values:
        raise BenchError("no request completed")
    return sorted(values)[math.ceil(len(values) * percent / 100) - 1]
