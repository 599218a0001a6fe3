"""The clients of `soak`, and their own record of what failed."""

import http.client
import ssl
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import load
from backends import BODY_BYTES
from processes import BenchError

# Longer than any fault, so that a call that only waits does not count as lost.
TIMEOUT_SECONDS = 30
HTTP_PAUSE, GRPC_PAUSE = 0.25, 3.0
GRPC_CALLS = 20


class Failure(NamedTuple):
    """The times are seconds since the epoch, as in the logs."""

    began: float
    ended: float
    cause: str

    def overlaps(self, other: Failure) -> bool:
        return self.began <= other.ended and other.began <= self.ended


class Client:
    """Repeats `call`, which returns the number of its requests, in a thread."""

    def __init__(self, name: str, call: Callable[[], int], pause: float) -> None:
        self.name, self._call, self._pause = name, call, pause
        self.answered = 0
        self.slowest = 0.0
        self.failures: list[Failure] = []
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()

    def lost(self, control: Client) -> list[Failure]:
        """The failures during which the control had none."""
        return [
            failure
            for failure in self.failures
            if not any(failure.overlaps(other) for other in control.failures)
        ]

    def _run(self) -> None:
        while not self._stopped.wait(self._pause):
            began = time.time()
            try:
                self.answered += self._call()
            except (OSError, http.client.HTTPException, BenchError) as error:
                self.failures.append(Failure(began, time.time(), repr(error)))
            self.slowest = max(self.slowest, time.time() - began)


def http_client(name: str, at: tuple[str, int], per_connection: int, tls: bool = False) -> Client:
    """Sends POSTs, which no proxy may repeat, and reconnects after `per_connection` of them."""
    connection = http.client.HTTPConnection(*at, timeout=TIMEOUT_SECONDS)
    if tls:
        # The certificate of the ingress names no host.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        connection = http.client.HTTPSConnection(*at, timeout=TIMEOUT_SECONDS, context=context)
    sent = 0

    def call() -> int:
        nonlocal sent
        sent += 1
        is_reusable = False
        try:
            connection.request("POST", f"/orders/{sent}", b"quantity=1")
            response = connection.getresponse()
            body = response.read()
            if response.status != 200 or len(body) != BODY_BYTES:
                raise BenchError(f"status {response.status}: {body[:300]!r}")
            is_reusable = sent % per_connection != 0
        finally:
            if not is_reusable:
                connection.close()
        return 1

    return Client(name, call, HTTP_PAUSE)


def grpc_client(name: str, at: tuple[str, int], message: Path) -> Client:
    argv = [
        *("h2load", f"-n{GRPC_CALLS}", "-m4", f"-d{message}", f"-N{TIMEOUT_SECONDS}"),
        *("-Hcontent-type: application/grpc", "-Hte: trailers"),
        f"http://{at[0]}:{at[1]}/soak.Orders/Place",
    ]
    # An error of the mesh has status 200 too, but no message.
    complete = f"({GRPC_CALLS * message.stat().st_size}) data"

    def call() -> int:
        output = load.output(argv, 2 * TIMEOUT_SECONDS)
        if complete not in output:
            counts = [line for line in output.splitlines() if line.startswith(("req", "traffic"))]
            raise BenchError("; ".join(counts))
        return GRPC_CALLS

    return Client(name, call, GRPC_PAUSE)
