"""Many streams that share a sidecar's memory, or a line."""

import os
import select
import signal
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import slow_http2
from cluster import Cluster
from line import Line
from sites import APPLICATION, Site
from system import expect, inside, wait_for
from traffic import BLOCK, ENDLESS, MESH_PORT, SERVER_PORT, Stream, call, connect, http_get

MEMORY_LIMIT = 128 << 20
SLOW_READERS = 1000
# in the kernel
SOCKET_BYTES = 4096


def linked(mbit: int, rtt_ms: int) -> tuple[Cluster, Cluster, Line]:
    sites = Site("a"), Site("b")
    for site in sites:
        site.create()
    line = Line(*sites, mbit, rtt_ms)
    a, b = map(Cluster, sites)
    a.accept(b)
    return a, b, line


@contextmanager
def limited_sidecar(
    cluster: Cluster, start: Callable[[], None], limit: int = MEMORY_LIMIT
) -> Iterator[Path]:
    """Starts the sidecar in a control group of version 1 or 2 with a memory limit."""
    root = Path("/sys/fs/cgroup")
    is_v1 = (root / "memory").is_dir()
    group = (root / "memory" if is_v1 else root) / f"causeway-test-{os.urandom(4).hex()}"
    group.mkdir()
    try:
        (group / ("memory.limit_in_bytes" if is_v1 else "memory.max")).write_text(str(limit))
        if is_v1 and os.environ.get("SOCKET_BUFFERS"):
            # makes them count, as in version 2
            (group / "memory.kmem.tcp.limit_in_bytes").write_text(str(limit))
        cluster.launcher = ["sh", "-c", f'echo $$ >{group}/cgroup.procs && exec "$@"', "sh"]
        start()
        yield group
    finally:
        if process := cluster.processes.get(APPLICATION):
            process.kill()
            process.wait()
        group.rmdir()


def expect_sockets_within_limit(group: Path) -> None:
    """Unlike version 2, version 1 does not enforce one limit for memory and socket buffers."""
    if not (group / "memory.limit_in_bytes").exists():
        return
    words = (group / "memory.stat").read_text().split()
    limit, *kernel = (
        int((group / f"memory.{name}_in_bytes").read_text())
        for name in ("limit", "kmem.usage", "kmem.tcp.usage")
    )
    used = int(words[words.index("rss") + 1]) + sum(kernel)
    print(f"{used / limit:.0%} of the limit is in use")
    expect(used <= limit, "version 2 could have killed the sidecar")


def private_mib(cluster: Cluster) -> int:
    words = Path(f"/proc/{cluster.processes[APPLICATION].pid}/smaps_rollup").read_text().split()
    return int(words[words.index("Pss_Anon:") + 1]) >> 10


def slow_readers() -> None:
    """Each reader takes several times what its socket can buffer."""
    a, b, _line = linked(1000, 4)
    with (
        limited_sidecar(a, partial(a.start_sidecar, "b")),
        limited_sidecar(b, partial(b.start_sidecar, "a")),
    ):
        wait_for("the first call", partial(call, a.client))
        readers = [connect(a.client, 15) for _ in range(SLOW_READERS)]
        for reader in readers:
            reader.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
            reader.sendall(b"%d\n" % ENDLESS)
        files = [reader.makefile("rb") for reader in readers]
        peaks = [0, 0]
        for _ in range(40):
            for file in files:
                expect(file.read(len(BLOCK) * 4) == BLOCK * 4, "a reader got wrong data or none")
            call(a.client)
            time.sleep(0.5)
            peaks = list(map(max, peaks, map(private_mib, (a, b))))
        for reader, file in zip(readers, files):
            file.close()
            reader.close()
        print(f"{SLOW_READERS} readers: client and server had up to {peaks} MiB")
        wait_for(
            "the memory is returned",
            lambda: expect(max(private_mib(a), private_mib(b)) <= 20, "over 20 MiB"),
        )
        print(f"afterwards {[private_mib(a), private_mib(b)]} MiB")


def slow_uploads() -> None:
    """A server reads HTTP/2 uploads slowly, each of which has its own connection."""
    a, b, _line = linked(1000, 4)
    received = slow_http2.serve(b.client)
    with (
        limited_sidecar(b, partial(b.start_server, "http")),
        limited_sidecar(a, partial(a.start_client, APPLICATION, "b")),
    ):
        wait_for("the first call", partial(slow_http2.get, a.client))
        for _ in range(SLOW_READERS):
            slow_http2.start_uploads(a.client)
        peaks = [0, 0]
        deadline = time.monotonic() + 120
        while (done := sum(size > 400_000 for size in list(received.values()))) < SLOW_READERS:
            expect(time.monotonic() < deadline, f"only {done} uploads have progressed")
            slow_http2.get(a.client)
            peaks = list(map(max, peaks, map(private_mib, (a, b))))
            time.sleep(0.5)
        print(f"{SLOW_READERS} uploads: client and server had up to {peaks} MiB")


def excess_uploads() -> None:
    """More uploads arrive than fit into the server's memory. The rest must wait."""
    a, b, _line = linked(1000, 4)
    received = slow_http2.serve(b.client)
    with limited_sidecar(b, partial(b.start_server, "http"), 48 << 20):
        a.start_client(APPLICATION, "b")
        wait_for("the first call", partial(slow_http2.get, a.client))
        for _ in range(200):
            slow_http2.start_uploads(a.client, 12)
        deadline = time.monotonic() + 120
        while (done := sum(size > 800_000 for size in list(received.values()))) < 500:
            expect(b.processes[APPLICATION].poll() is None, "the server's sidecar was killed")
            expect(not slow_http2.ENDED_UPLOADS, "an upload has failed")
            expect(time.monotonic() < deadline, f"only {done} uploads have progressed")
            time.sleep(0.5)
        print(f"{len(received)} of 2400 uploads run in {private_mib(b)} MiB, and the rest wait")


def open_idle(host: str, count: int, seconds: int) -> list[socket.socket]:
    """Makes one call on each new connection, until one takes longer than `seconds`."""
    connections = []
    for _ in range(count):
        connection = connect(host, seconds)
        connection.sendall(b"1\n")
        try:
            connection.makefile("rb").read(len(BLOCK))
        except TimeoutError:
            break
        connection.settimeout(60)
        connections.append(connection)
    return connections


def sudden_load() -> None:
    """Idle connections all become busy while the server's sidecar is paused."""
    a, b, _line = linked(1000, 4)
    b.start_sidecar("a")
    with limited_sidecar(a, partial(a.start_sidecar, "b"), 40 << 20) as group:
        wait_for("the first call", partial(call, a.client))
        if os.environ.get("SOCKET_BUFFERS") or (group / "memory.max").exists():
            connections = open_idle(a.client, 1300, 1)
            expect(len(connections) >= 640, "a connection takes more than 64 KiB")
        else:
            connections = open_idle(a.client, SLOW_READERS, 60)
            expect(len(connections) == SLOW_READERS, "a connection still waits")
        print(f"{len(connections)} connections are open")
        b.processes[APPLICATION].send_signal(signal.SIGSTOP)
        failures = select.poll()
        for connection in connections:
            connection.sendall(b" " * 60_000 + b"1\n")
            failures.register(connection, select.POLLERR)
        failed = failures.poll(5000)
        expect_sockets_within_limit(group)
        b.processes[APPLICATION].send_signal(signal.SIGCONT)
        expect(not failed, "connections were reset")
        for connection in connections:
            expect(connection.recv(1) != b"", "a call has failed")


def full_memory() -> None:
    """Another process fills the server's control group for longer than the connect timeout."""
    a, b, _line = linked(1000, 4)
    a.start_sidecar("b")
    limit_mib = 96
    with limited_sidecar(b, partial(b.start_sidecar, "a"), limit_mib << 20):
        wait_for("the first call", partial(call, a.client))
        # a sidecar with little memory of its own would not wait
        held = []
        while private_mib(b) < limit_mib // 4:
            held.append(connect(a.client, 15))
            held[-1].sendall(b"1\n")
            held[-1].recv(1)
        size = ((limit_mib * 9 // 10 - private_mib(b) - 3) << 20) - len(held) * SOCKET_BYTES
        code = f"data = b'x' * {size}; print(flush=True); open(0).read()"
        argv = [*b.launcher, sys.executable, "-Sc", code]
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as other:
            expect(other.stdout is not None and other.stdout.read(1) == b"\n", "no allocation")
            waiting = select.poll()
            # of the reserve
            slots = limit_mib // 16
            calls = [connect(a.client, 30) for _ in range(300)]
            for connection in calls:
                connection.sendall(b"1\n")
                waiting.register(connection, select.POLLIN)
            while answered := waiting.poll(12_000):
                waiting.unregister(answered[0][0])
                slots -= 1
                expect(slots >= 0, "a call has not waited")
        for connection in calls:
            expect(connection.recv(len(BLOCK)) != b"", "a waiting call has failed")
        print(f"{len(calls)} calls have succeeded, most after 12 s")


def p99_ms(connection: socket.socket) -> float:
    response = connection.makefile("rb")
    times = []
    for _ in range(400):
        began = time.monotonic()
        connection.sendall(b"1\n")
        response.read(len(BLOCK))
        times.append((time.monotonic() - began) * 1000)
    return statistics.quantiles(times, n=100)[-1]


def background() -> None:
    """32 background downloads beside calls without the mesh."""
    a, b, line = linked(50, 40)
    a.start_sidecar("b")
    b.start_sidecar("a", flags="--background app-b.test --background-dscp 8")
    wait_for("the first call", partial(call, a.client))
    other = connect(a.client, 15, (b.site.private(APPLICATION), SERVER_PORT))
    alone = p99_ms(other)
    streams = [Stream(a.client, is_bulk=True) for _ in range(32)]
    streams[0].wait_for_blocks(200)
    began = time.monotonic()
    beside = p99_ms(other)
    blocks = sum(arrival > began for stream in streams for arrival in stream.arrivals)
    share = blocks * len(BLOCK) * 8e-6 / (time.monotonic() - began) / line.mbit
    print(f"{share:.2f} of the line; the p99 of other calls: {alone:.0f} ms, then {beside:.0f} ms")
    expect(share > 0.75 and beside < alone + 15, "too slow")
    line.start_counting("ip dscp cs1")
    a.site.rule("count", f'oifname "lan-{a.client}" ip dscp cs1 counter')
    a.site.rule("count", "ip dscp != cs1 udp length > 1000 counter")
    streams[0].wait_for_blocks(50)
    on_line, delivered, unmarked = a.site.counters()
    acks = sum(b.site.counters())
    print(f"marked bytes: {on_line} on the line, {delivered} after it, {acks} back; {unmarked} not")
    expect(min(on_line, delivered) > 20 * unmarked and acks > 0, "marks are missing")


def full_link(mbit: int, queue: int) -> None:
    """Four sidecars download through one queue. They are named until they stop."""
    a, b, line = linked(mbit, 40)
    line.configure(queue=queue)
    b.start_sidecar("a")
    clients = range(20, 24)
    for index in clients:
        a.site.create_host(index)
        a.start_client(index, "b")
        wait_for("the first call", partial(call, a.site.host(index)))
        Stream(a.site.host(index), is_bulk=True, timeout=600)

    def expect_named(cluster: Cluster) -> None:
        text = " ".join(cluster.command("diagnose", allowed=1).split())
        expect("the link from b to a is full" in text and "calling app-b.test" in text, text)
        print(cluster.name, text[text.index("it carries") :].split(";")[0])

    # a short queue shows only by its loss, which the sender measures
    for cluster in (b, a) if queue > 10_000 else (b,):
        wait_for("the full link is named", partial(expect_named, cluster), 60)
    for index in clients:
        a.processes[index].send_signal(signal.SIGSTOP)
    wait_for("it is free", lambda: expect("full-link" not in a.causes(1) | b.causes(1), "full"))


def ingress() -> None:
    """One download through an ingress, from a service that is 80 ms away."""
    a, b, line = linked(200, 80)
    with Path("film").open("wb") as film:
        film.truncate(1 << 30)
    with inside(b.client):
        argv = [sys.executable, "-m", "http.server", "-b", "127.0.0.1", str(SERVER_PORT)]
        subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    b.start_server("http")
    a.start_ingress("b")
    wait_for("the first call", lambda: expect("film" in http_get(a.client, MESH_PORT, "/"), "none"))
    with connect(a.client, 15) as connection, connection.makefile("rb") as response:
        began = time.monotonic()
        connection.sendall(b"GET /film HTTP/1.1\r\nHost: film\r\n\r\n")
        size = sum(len(response.read(1 << 20)) for _ in range(400))
        share = size * 8e-6 / (time.monotonic() - began) / line.mbit
    print(f"{size >> 20} MiB at {share:.2f} of the line")
    expect(share >= 0.8, "too slow")


SCENARIOS: dict[str, Callable[[], None]] = {
    "slow-readers": slow_readers,
    "background": background,
    "slow-uploads": slow_uploads,
    "excess-uploads": excess_uploads,
    "sudden-load": sudden_load,
    "full-memory": full_memory,
    "full-link": partial(full_link, 10, 250_000),
    "full-link-short": partial(full_link, 4, 5000),
    "ingress": ingress,
}
