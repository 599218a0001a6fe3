"""The measurements of `overhead`: CPU time per request, and memory of sidecars and a gateway."""

import json
import os
import shutil
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from statistics import median

import backends
from alternating_load import cpu_per_request
from mesh import IAD, READY_SECONDS, Cluster, Mesh, WebOnly, sidecar_name
from paths import SAME_CLUSTER
from processes import BenchError, listening

SIDECARS = 100
CALLEES = 3
FIRST_PORT = 19000


class Receiver(ThreadingHTTPServer):
    """Accepts OTLP requests and counts those with spans."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Discard)
        self.span_requests = 0
        threading.Thread(target=self.serve_forever, daemon=True).start()


class _Discard(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Receiver

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.span_requests += self.path == "/v1/traces"
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


@dataclass
class TelemetrySetup:
    """With a receiver, processes export over OTLP and have Istio's metrics."""

    binary: Path
    workdir: Path
    receiver: Receiver | None

    def __post_init__(self) -> None:
        # Setups must not share the binary's pages, and how these got into the page cache changes
        # the PSS by several MiB. So each has a copy that is read from the disk, as after a reboot.
        self.binary = Path(shutil.copy(self.binary, tempfile.mkdtemp(dir=self.workdir)))
        with self.binary.open("rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def configure(self, mesh: Mesh, sidecars: list[str], interval: str = "30s") -> None:
        if self.receiver:
            otlp = f'otlp-endpoint = "http://127.0.0.1:{self.receiver.server_port}"\n'
            otlp += f'otlp-interval = "{interval}"\n'
            mesh.settings = dict.fromkeys(sidecars, otlp + 'metrics-naming = "istio"\n')
            mesh.settings["gateway-iad"] = otlp


class SecondSetup(WebOnly):
    """The same setup on other addresses, so that both can run at once."""

    clusters = (Cluster(IAD.name, IAD.region, IAD.zone, "127.0.23"),)
    web, iperf = ("127.0.0.1", 18081), ("127.0.0.1", 15281)


def compare_requests(
    setups: tuple[TelemetrySetup, TelemetrySetup], log: str, runs: int, seconds: int
) -> None:
    """Prints the CPU time of all processes per HTTP request, and the sidecars' memory."""
    samples: tuple[list[dict[str, float]], ...] = ([], [])
    for run in range(runs):
        order = (0, 1) if run % 2 else (1, 0)
        for index, sample in zip(order, _run([setups[n] for n in order], log, seconds)):
            samples[index].append(sample)
        print(log, run, samples[0][-1], samples[1][-1], file=sys.stderr)
    before, after = ({key: median(s[key] for s in of) for key in of[0]} for of in samples)
    logged = "with the access log" if log == "info" else "without it"
    change = f"{after['cpu'] / before['cpu'] - 1:+.1%}"
    _row(f"Export: CPU time per request, {logged}, µs", before["cpu"], after["cpu"], change)
    for name, side in zip(SAME_CLUSTER, ("client", "server")) if log == "info" else ():
        change = f"{after[name] - before[name]:+.1f}"
        _row(f"Export: PSS of the {side}'s sidecar, MiB", before[name], after[name], change)


def _run(setups: list[TelemetrySetup], log: str, seconds: int) -> list[dict[str, float]]:
    (receiver,) = (setup.receiver for setup in setups if setup.receiver)
    exported = receiver.span_requests
    with ExitStack() as stack:
        meshes = []
        for setup, layout in zip(setups, (WebOnly, SecondSetup)):
            mesh = layout(setup.workdir, setup.binary, 1452)
            stack.callback(shutil.rmtree, mesh.workdir)
            mesh.log = log
            # more often than by default, so that each run includes a push of the metrics
            setup.configure(mesh, list(SAME_CLUSTER), interval="5s")
            meshes.append(stack.enter_context(mesh).up())
        samples = [
            {"cpu": cpu} | {name: mesh[name].memory()["pss"] / 1024 for name in SAME_CLUSTER}
            for mesh, cpu in zip(meshes, cpu_per_request(meshes, seconds))
        ]
        if receiver.span_requests == exported:
            raise BenchError("no spans were exported\n" + "\n".join(m.logs() for m in meshes))
    return samples


class ServiceRing(Mesh):
    """One cluster in which each sidecar serves one service and calls the next three."""

    clusters = (IAD,)

    def up(self) -> ServiceRing:
        self.start_clusters()
        for number in range(SIDECARS):
            service = f"web{number}.bench:80/http"
            listen = [
                f"{IAD.sidecar(number)}:{FIRST_PORT + n}=web{(number + n) % SIDECARS}.bench:80"
                for n in range(1, CALLEES + 1)
            ]
            serve = [f"{service}={backends.HOST}:{backends.WEB_PORT}"]
            self.start_sidecar(IAD, self.token(IAD, service), number, serve, listen)
        self.wait_until(lambda: listening(*self.listeners()), "all listen", 2 * READY_SECONDS)
        return self

    def stop(self) -> None:
        # Draining a hundred sidecars one after the other takes minutes.
        for process in self.processes.values():
            process.kill()
        super().stop()

    def edges(self) -> int:
        return len(json.loads(self.run_cli("edges", "--context", IAD.name, "-o", "json"))["edges"])

    def listeners(self) -> list[tuple[str, int]]:
        ports = range(FIRST_PORT + 1, FIRST_PORT + CALLEES + 1)
        return [(IAD.sidecar(number), port) for number in range(SIDECARS) for port in ports]


def measure_statistics(setup: TelemetrySetup, seconds: int) -> None:
    """Prints the memory of a gateway and its 100 sidecars, before and after traffic."""
    with ServiceRing(setup.workdir, setup.binary, 1452) as mesh:
        setup.configure(mesh, [sidecar_name(IAD, number) for number in range(SIDECARS)])
        before = _memory(mesh.up())
        _fill(mesh, seconds)
        after = _memory(mesh)
    for what, old in before.items():
        new = after[what]
        _row(f"{seconds} s of statistics: {what}, MiB", old, new, f"{new - old:+.1f}")


def _fill(mesh: ServiceRing, seconds: int) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        due = time.monotonic() + 1
        for host, port in mesh.listeners():
            backends.responds(host, port)
        # what an open dashboard asks for
        for command in ("stat", "edges"):
            mesh.run_cli(command, "--context", IAD.name, "-o", "json")
        time.sleep(max(0, due - time.monotonic()))
    mesh.wait_until(lambda: mesh.edges() == SIDECARS * CALLEES, "the gateway has all edges")


def _memory(mesh: ServiceRing) -> dict[str, float]:
    sidecars = mesh.memory()
    gateway = sidecars.pop("gateway-iad")
    return {
        f"PSS of a gateway with {SIDECARS} sidecars and services": gateway["pss"] / 1024,
        "its anonymous memory": gateway["anon"] / 1024,
        "median PSS of its sidecars": median(each["pss"] for each in sidecars.values()) / 1024,
    }


def _row(what: str, before: float, after: float, change: str) -> None:
    print(f"| {what} | {before:.1f} | {after:.1f} | {change} |", flush=True)
