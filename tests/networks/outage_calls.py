"""POSTs begin while a link is down. As with TCP, each must run exactly once when it returns."""

import socket
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from threading import Thread

from cluster import Cluster
from line import Line
from sites import APPLICATION, Site
from system import expect, new_socket, wait_for
from traffic import SERVER_PORT, connect

OUTAGE_SECONDS = 15
FIRST_CLIENT = 20
REQUEST = b"POST /%d HTTP/1.1\r\nHost: app\r\nCookie: %b\r\nContent-Length: 0\r\n\r\n"
RESPONSE = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"


def serve(host: str, paths: list[bytes]) -> None:
    listener = new_socket(host)
    listener.bind(("", SERVER_PORT))
    listener.listen(1024)

    def answer(connection: socket.socket) -> None:
        with connection, suppress(OSError):
            # health checks send nothing
            if head := connection.recv(4096):
                paths.append(head.split()[1])
                connection.sendall(RESPONSE)

    def accept() -> None:
        while True:
            Thread(target=answer, args=listener.accept()[:1], daemon=True).start()

    Thread(target=accept, daemon=True).start()


def post(host: str, number: int) -> str:
    """Returns the status line."""
    with connect(host, 45) as connection:
        connection.sendall(REQUEST % (number, b"x" * 2000))
        return connection.makefile().readline().strip()


@contextmanager
def linked(rtt_ms: int) -> Iterator[tuple[Cluster, Cluster, Line, list[Future[str]]]]:
    """Yields the server's and the client's cluster, and a list for the calls to check."""
    sites = Site("a"), Site("b")
    for site in sites:
        site.create()
    line = Line(*sites, mbit=1, rtt_ms=rtt_ms)
    a, b = (Cluster(site, "--defaults 0.3") for site in sites)
    a.accept(b)
    paths: list[bytes] = []
    serve(a.client, paths)
    a.start_server("http")
    b.start_client(APPLICATION, "a")
    for _ in range(3):
        wait_for("a first call", lambda: expect("200" in post(b.client, 0), "it has failed"))
    paths.clear()
    calls: list[Future[str]] = []
    yield a, b, line, calls
    results = Counter(call.result() for call in calls)
    expect(results == {"HTTP/1.1 200 OK": len(calls)}, str(results))
    expect(len(paths) == len(set(paths)) == len(calls), f"the server ran {len(paths)} requests")


def start_client(cluster: Cluster, index: int) -> str:
    cluster.site.create_host(index)
    cluster.start_client(index, "a")
    return cluster.site.host(index)


def during_outage(event: str, count: int, rtt_ms: int) -> None:
    with ThreadPoolExecutor(count) as pool, linked(rtt_ms) as (a, b, line, calls):
        first_server = a.processes[APPLICATION]
        line.drop("")
        host = start_client(b, FIRST_CLIENT) if event == "new-client" else b.client
        for number in range(count):
            calls.append(pool.submit(post, host, number))
            if event == "handover" and number == count // 5:
                a.start_server("http")
            time.sleep(OUTAGE_SECONDS / count)
        line.repair()
    if event == "handover":
        expect(first_server.wait(30) == 0, "the replaced sidecar has failed")


def during_handshakes() -> None:
    """The link fails while each client is in another phase of its first connection."""
    indexes = range(FIRST_CLIENT, FIRST_CLIENT + 10)
    with ThreadPoolExecutor(len(indexes)) as pool, linked(600) as (_, b, line, calls):
        for index in indexes:
            calls.append(pool.submit(post, start_client(b, index), index))
        line.drop("")
        time.sleep(OUTAGE_SECONDS)
        line.repair()


SCENARIOS: dict[str, Callable[[], None]] = {
    # the line needs seconds for the calls that have waited
    "outage-backlog": partial(during_outage, "none", 150, 40),
    "outage-new-client": partial(during_outage, "new-client", 60, 40),
    "outage-handover": partial(during_outage, "handover", 60, 40),
    "outage-handshakes": during_handshakes,
}
