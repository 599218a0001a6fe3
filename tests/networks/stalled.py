"""Stalled transfers fill a memory limit. Other calls must not wait for them."""

import socket
import ssl
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from threading import Thread

import slow_http2
from cluster import Cluster
from sharing import limited_sidecar, linked, private_mib
from sites import APPLICATION
from system import expect, new_socket, run, wait_for
from traffic import MESH_PORT, SERVER_PORT, connect, http_get

MEMORY_LIMIT = 48 << 20
TLS_PORT = 8443
UPLOAD_HEAD = b"POST / HTTP/1.1\r\nHost: app\r\n"
ENDLESS_BODY = b"Content-Length: 1000000000\r\n\r\n"
CHUNK = bytes(64 << 10)
FINITE_HEAD = b"PUT / HTTP/1.1\r\nHost: app\r\nContent-Length: 262145\r\n\r\n"
FINITE_UPLOAD = FINITE_HEAD + CHUNK * 4 + b"\xff"
RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
# how many transfers wait, and for how long none of them starts once the memory is full
EXCESS_TRANSFERS = 200
STANDSTILL_SECONDS = 5
# the transfers that have reached the application, by connection and stream
ARRIVED: dict[tuple[socket.socket, int], int] = {}
DOWNLOADS: list[socket.socket] = []


def use_small_buffers(connection: socket.socket) -> socket.socket:
    """TCP's memory is shared with the whole machine."""
    for option in (socket.SO_RCVBUF, socket.SO_SNDBUF):
        connection.setsockopt(socket.SOL_SOCKET, option, 32 << 10)
    return connection


def send_endlessly(connection: socket.socket, head: bytes) -> None:
    with suppress(OSError):
        connection.sendall(head + ENDLESS_BODY + CHUNK)
        while True:
            connection.sendall(CHUNK)


def answer(connection: socket.socket) -> None:
    """Never reads the body of a POST."""
    if connection.recv(3, socket.MSG_PEEK) == b"PRI":
        slow_http2.answer(connection, ARRIVED)
    while (head := connection.recv(4096)).startswith(b"GET / "):
        connection.sendall(RESPONSE)
    if head.startswith(b"PUT"):
        with connection:
            while (part := connection.recv(len(CHUNK))) and part[-1] != FINITE_UPLOAD[-1]:
                pass
            connection.sendall(RESPONSE.replace(b"OK", b"OK\r\nConnection: close"))
        return
    if head:
        ARRIVED[connection, 0] = len(head)
    if head.startswith(b"GET"):
        send_endlessly(connection, b"HTTP/1.1 200 OK\r\n")


def serve(host: str) -> None:
    listener = use_small_buffers(new_socket(host))
    listener.bind(("", SERVER_PORT))
    listener.listen(1024)

    def accept() -> None:
        while True:
            Thread(target=answer, args=listener.accept()[:1], daemon=True).start()

    Thread(target=accept, daemon=True).start()


def start_upload(host: str) -> None:
    connection = use_small_buffers(connect(host, 120))
    Thread(target=send_endlessly, args=(connection, UPLOAD_HEAD), daemon=True).start()


def start_download(host: str) -> None:
    connection = use_small_buffers(connect(host, 120))
    DOWNLOADS.append(connection)
    connection.sendall(b"GET /films/%d HTTP/1.1\r\nHost: app\r\n\r\n" % len(DOWNLOADS))


def call_ms(host: str) -> float:
    """One call with each HTTP version, on new connections."""
    began = time.monotonic()
    expect((text := http_get(host, MESH_PORT, "/")) == "ok", text)
    slow_http2.get(host)
    return (time.monotonic() - began) * 500


@contextmanager
def limited_path(role: str, ingress_flags: str = "") -> Iterator[tuple[str, Cluster]]:
    """Yields the client's host, and the cluster whose sidecar has the limit."""
    a, b, _line = linked(1000, 4)
    serve(b.client)
    server = partial(b.start_server, "http")
    client = partial(a.start_client, APPLICATION, "b")
    limited, start_limited, start_other = {
        "client": (a, client, server),
        "ingress": (a, partial(a.start_ingress, "b", ingress_flags), server),
        "server": (b, server, client),
    }[role]
    start_other()
    with limited_sidecar(limited, start_limited, MEMORY_LIMIT):
        wait_for("the first call", partial(call_ms, a.client))
        yield a.client, limited


def test(role: str, start_connection: Callable[[str], None], streams: int) -> None:
    with limited_path(role) as (host, limited):
        started = calls_since_start = 0
        last_start = time.monotonic()
        times = []
        while time.monotonic() < last_start + STANDSTILL_SECONDS or calls_since_start < 50:
            expect(started < 10_000, "the memory does not fill")
            for _ in range(min(10, (len(ARRIVED) + EXCESS_TRANSFERS - started) // streams)):
                start_connection(host)
                started += streams
                last_start = time.monotonic()
                calls_since_start = 0
            calls_since_start += 1
            times.append(call_ms(host))
        expect("new calls wait" in Path(f"{limited.client}.log").read_text(), "no warning")
        print(
            f"beside {len(ARRIVED)} transfers in {private_mib(limited)} MiB, calls took "
            f"{statistics.median(times[-20:]):.0f} ms, at most {max(times):.0f} ms"
        )


def flood(role: str) -> None:
    """More uploads arrive than can wait. Only they may be refused."""
    with limited_path(role) as (host, limited):
        log = Path(f"{limited.client}.log")
        uploads: list[socket.socket] = []
        times = []
        while (refused := log.read_text().count("memory limit of 48 MiB")) < EXCESS_TRANSFERS:
            expect(len(uploads) < 10_000, "no upload is refused")
            for _ in range(100):
                uploads.append(use_small_buffers(connect(host, 120)))
                with suppress(ConnectionError):
                    uploads[-1].send(UPLOAD_HEAD + ENDLESS_BODY + CHUNK)
            times.append(call_ms(host))
        print(
            f"of {len(uploads)} uploads, {len(ARRIVED)} run and about {refused} were refused; "
            f"calls took {statistics.median(times):.0f} ms, at most {max(times):.0f} ms"
        )


def tls_uploads() -> None:
    """Another program calls from the address of the uploads, as behind a load balancer."""
    run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout app.key "
        "-out app.crt -subj /CN=app.test -addext subjectAltName=DNS:app.test"
    )
    context = ssl.create_default_context(cafile="app.crt")
    flags = f"--https 127.0.0.1:{TLS_PORT}=app-b.test:80 --certificate app.crt,app.key"
    curl = f"curl -sS -m 5 --http1.1 --noproxy app.test --resolve app.test:{TLS_PORT}:127.0.0.1"

    def upload(connection: socket.socket) -> None:
        with suppress(OSError):
            connection.connect(("127.0.0.1", TLS_PORT))
            send_endlessly(context.wrap_socket(connection, server_hostname="app.test"), UPLOAD_HEAD)

    with limited_path("ingress", flags) as (host, _):
        started = 0
        while started < len(ARRIVED) + 3 * EXCESS_TRANSFERS:
            expect(started < 10_000, "the memory does not fill")
            for connection in (use_small_buffers(new_socket(host)) for _ in range(20)):
                Thread(target=upload, args=(connection,), daemon=True).start()
                started += 1
            text = run(f"ip netns exec {host} {curl} --cacert app.crt https://app.test:{TLS_PORT}")
            expect(text == "ok", text)
        print(f"of {started} uploads, {len(ARRIVED)} run; every call beside them has succeeded")


def burst() -> None:
    """Uploads of three times the limit arrive at once. All must finish."""
    with limited_path("client") as (host, _):
        connections = [connect(host, 60) for _ in range(600)]

        def upload(connection: socket.socket) -> bytes:
            with connection:
                connection.sendall(FINITE_UPLOAD)
                return connection.recv(12)

        with ThreadPoolExecutor(len(connections)) as pool:
            expect((got := set(pool.map(upload, connections))) == {b"HTTP/1.1 200"}, str(got))


# what opens a connection, and its number of transfers
TRANSFERS: dict[str, tuple[Callable[[str], None], int]] = {
    "uploads": (start_upload, 1),
    "streams": (partial(slow_http2.start_uploads, count=4), 4),
    "downloads": (start_download, 1),
}
SCENARIOS: dict[str, Callable[[], None]] = {
    f"stalled-{name}-{role}": partial(test, role, *load)
    for name, load in TRANSFERS.items()
    for role in ("client", "ingress", "server")
}
SCENARIOS |= {f"flood-{role}": partial(flood, role) for role in ("client", "ingress")}
SCENARIOS |= {"burst": burst, "tls-uploads": tls_uploads}
