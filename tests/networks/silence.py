"""Pauses, disconnects or throttles a generated set of processes, beside plain TCP."""

import os
import random
import signal
import subprocess
import time
from dataclasses import dataclass
from functools import partial

from cluster import Cluster
from line import Line
from sites import APPLICATION, Site
from system import expect, wait_for
from traffic import SERVER_PORT, Stream, call

NEIGHBOR = 8
MAX_SECONDS = 120
ALLOWED_DELAY = 2
KINDS = ["paused", "disconnected", "throttled"]


@dataclass
class Fault:
    cluster: Cluster
    index: int
    kind: str

    def __str__(self) -> str:
        return f"{self.cluster.site.host(self.index)} {self.kind}"

    @property
    def process(self) -> subprocess.Popen[bytes]:
        return self.cluster.processes[self.index]

    def begin(self) -> None:
        site = self.cluster.site
        if self.kind != "disconnected":
            self.process.send_signal(signal.SIGSTOP)
            os.waitid(os.P_PID, self.process.pid, os.WSTOPPED)
            return
        for side in ("saddr", "daddr"):
            site.rule("fault", f"ip {side} {site.private(self.index)} drop")


def hold(faults: list[Fault], seconds: float) -> None:
    """A throttled process runs for 2 % of the time."""
    throttled = [fault.process for fault in faults if fault.kind == "throttled"]
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        for state, duration in ((signal.SIGCONT, 0.004), (signal.SIGSTOP, 0.196)):
            for process in throttled:
                process.send_signal(state)
            time.sleep(duration)


def open_streams(a: Cluster, b: Cluster) -> dict[str, tuple[Stream, Stream]]:
    """Each stream through the mesh, and the same without it."""
    streams = {}
    neighbor = a.site.host(NEIGHBOR)
    for name, client, server in (
        ("requests within a", neighbor, a),
        ("requests from b to a", b.client, a),
        ("download from b to a", a.client, b),
    ):
        wait_for("the first call", partial(call, client))
        start = partial(Stream, client, name.startswith("download"), timeout=4 * MAX_SECONDS)
        streams[name] = start(), start(server=(server.site.private(APPLICATION), SERVER_PORT))
        for stream in streams[name]:
            stream.wait_for_blocks(10)
    return streams


def resumption(stream: Stream, since: float) -> float:
    """The seconds until the stream's third block: the first ones may come from a buffer."""
    stream.wait_for_blocks(3)
    return [arrival for arrival in stream.arrivals if arrival > since][2] - since


def test(seed: int) -> None:
    choose = random.Random(seed)
    sites = Site("a", choose.choice([1, 3])), Site("b")
    for site in sites:
        site.create()
    sites[0].create_host(NEIGHBOR)
    line = Line(*sites, mbit=5)
    a, b = map(Cluster, sites)
    a.accept(b)
    a.start_sidecar("b")
    b.start_sidecar("a")
    a.start_client(NEIGHBOR, "a")
    streams = open_streams(a, b)

    processes = [(cluster, index) for cluster in (a, b) for index in cluster.processes]
    chosen = choose.sample(processes, choose.randint(1, len(processes)))
    faults = [Fault(cluster, index, choose.choice(KINDS)) for cluster, index in chosen]
    seconds = MAX_SECONDS ** choose.random()
    print(f"for {seconds:.1f} s:", ", ".join(map(str, faults)))
    for fault in faults:
        fault.begin()
    hold(faults, seconds)
    line.repair()
    for fault in faults:
        fault.process.send_signal(signal.SIGCONT)
    ended = time.monotonic()

    late = []
    for name, pair in streams.items():
        mesh, plain = (resumption(stream, ended) for stream in pair)
        print(f"{name}: resumed after {mesh:.1f} s, plain TCP after {plain:.1f} s")
        if mesh > plain + ALLOWED_DELAY:
            late.append(name)
    expect(not late, f"too late: {late}")
