"""The measurements of `overhead`: CPU time per request, and memory of sidecars and a gateway."""

import json
import shutil
import sys
import threading
import time
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from statistics import median
from typing import Optional

import backends
import load
from mesh import IAD, READY_SECONDS, CausewayHttp, Mesh, sidecar_name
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
class Build:
    """A binary. With a receiver, it runs with all telemetry."""

    binary: Path
    workdir: Path
    receiver: Optional[Receiver]  # noqa: UP045 (Python 3.9)

    def configure(self, mesh: Mesh, sidecars: list[str]) -> None:
        if self.receiver:
            otlp = f'otlp-endpoint = "http://127.0.0.1:{self.receiver.server_port}"\n'
            mesh.settings = dict.fromkeys(sidecars, otlp + 'metrics-naming = "istio"\n')
            mesh.settings["gateway-iad"] = otlp


def compare_requests(
    builds: tuple[Build, Build], web: backends.Web, log: str, runs: int, seconds: int
) -> None:
    """Prints the CPU time of all processes per HTTP request, and the sidecars' memory."""
    samples: tuple[list[dict[str, float]], ...] = ([], [])
    for run in range(runs):
        for index in (0, 1) if run % 2 else (1, 0):
            samples[index].append(_requests(builds[index], web, log, seconds))
            print(log, run, index, samples[index][-1], file=sys.stderr)
    before, after = ({key: median(s[key] for s in of) for key in of[0]} for of in samples)
    logged = "with the access log" if log == "info" else "without it"
    change = f"{after['cpu'] / before['cpu'] - 1:+.1%}"
    _row(f"CPU time per request, {logged}, µs", before["cpu"], after["cpu"], change, "< 5%")
    for name, side in zip(SAME_CLUSTER, ("Client", "Server")) if log == "info" else ():
        change = f"{after[name] - before[name]:+.1f}"
        _row(f"{side} sidecar, RSS, MiB", before[name], after[name], change, "< 3")


def _requests(build: Build, web: backends.Web, log: str, seconds: int) -> dict[str, float]:
    exported = build.receiver.span_requests if build.receiver else -1
    with CausewayHttp(build.workdir, build.binary, 1452) as mesh:
        mesh.log = log
        build.configure(mesh, list(SAME_CLUSTER))
        mesh.up()
        result = load.requests(mesh, web, 64, seconds, build.workdir)
        memory = {name: mesh[name].memory()["rss"] / 1024 for name in SAME_CLUSTER}
        if build.receiver and build.receiver.span_requests == exported:
            raise BenchError(f"{build.binary} exported no spans\n{mesh.logs()}")
    shutil.rmtree(mesh.workdir)
    return {"cpu": result["rps64.cpu_ms_per_1000.proxies"], **memory}


class ServiceRing(Mesh):
    """One cluster in which each sidecar serves one service and calls the next three."""

    clusters = (IAD,)

    def up(self) -> "ServiceRing":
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

    def listeners(self) -> list[tuple[str, int]]:
        ports = range(FIRST_PORT + 1, FIRST_PORT + CALLEES + 1)
        return [(IAD.sidecar(number), port) for number in range(SIDECARS) for port in ports]


def compare_gateways(builds: tuple[Build, Build], seconds: int) -> None:
    """Prints the memory of a gateway with 100 sidecars and services."""
    # The baseline keeps no history, so a minute is enough for it.
    before, after = _gateway(builds[0], min(seconds, 60)), _gateway(builds[1], seconds)
    what = f"Gateway with {SIDECARS} sidecars and services after {seconds} s, RSS, MiB"
    _row(what, before, after, f"{after - before:+.1f}", "< 10")


def _gateway(build: Build, seconds: int) -> float:
    with ServiceRing(build.workdir, build.binary, 1452) as mesh:
        build.configure(mesh, [sidecar_name(IAD, number) for number in range(SIDECARS)])
        mesh.up()
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            due = time.monotonic() + 1
            for host, port in mesh.listeners():
                backends.responds(host, port)
            # what an open dashboard asks for
            for command in ("stat", "edges") if build.receiver else ("services",):
                mesh.run_cli(command, "--context", IAD.name, "-o", "json")
            time.sleep(max(0, due - time.monotonic()))
        if build.receiver:
            edges = json.loads(mesh.run_cli("edges", "--context", IAD.name, "-o", "json"))["edges"]
            if len(edges) != SIDECARS * CALLEES:
                raise BenchError(f"the gateway has {len(edges)} of {SIDECARS * CALLEES} edges")
        return mesh["gateway-iad"].memory()["rss"] / 1024


def _row(what: str, before: float, after: float, change: str, goal: str) -> None:
    print(f"| {what} | {before:.1f} | {after:.1f} | {change} | {goal} |", flush=True)
