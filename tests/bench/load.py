"""The measurements. Each takes a running setup and returns a flat dictionary of results.

Keys are `group.metric`; CPU keys end in the process name. Units are part of the key: `_s`, `_ms`,
`_us`, `_kib`, `gbps` (10^9 bits per second), `_gb` (10^9 bytes).
"""

import json
import re
import socket
import subprocess
import time
from pathlib import Path as File
from typing import Any

import backends
from paths import GATEWAYS, Path
from processes import BenchError, children_cpu

HERE = File(__file__).resolve().parent
IDLE_CONNECTIONS = 1000
# An upper bound of the CPU time that a proxy spends on a TLS handshake.
HANDSHAKE_CPU_MS = 6


def bulk(path, web, streams, seconds, workdir):
    """iperf3 from client to server: received throughput, and CPU seconds per 10^9 bytes."""
    _warm_up_iperf(path, workdir)
    before, others = path.cpu(), children_cpu()
    received, took = _iperf(path, streams, seconds, workdir)
    spent = _spent(path.cpu(), before)
    spent["ends"] = children_cpu() - others
    key = f"bulk{streams}"
    return {f"{key}.gbps": received * 8 / took / 1e9} | _per(
        f"{key}.cpu_s_per_gb", spent, received / 1e9
    )


def requests(path, web, connections, seconds, workdir):
    """Keep-alive requests of a 1 KiB body."""
    if path.cpu_limit and connections > 1:
        # At 100 millicores the peers' handshakes take seconds, which wrk would count.
        warm_up_ms = max(1000, 1000 * connections * HANDSHAKE_CPU_MS // path.cpu_limit)
        flags = ["--h1", f"-c{connections}", f"--warm-up-time={warm_up_ms}ms"]
        url = "http://{}:{}/".format(*path.web)
        count = h2load(path, [*flags, url], seconds)
        return {f"rps{connections}.per_s": count / seconds}
    return _wrk(path, web, f"rps{connections}", connections, seconds, [])


def new_connections(path, web, seconds, workdir):
    """One connection per request: 64 clients connect, send a request, and the server closes."""
    return _wrk(path, web, "newconn", 64, seconds, ["-H", "Connection: close"])


def memory(path, web, seconds, workdir):
    """Resident memory after the first request, and with 1,000 idle connections that have each
    served one request."""
    idle = _settled(path)
    with IdleConnections(path, IDLE_CONNECTIONS):
        loaded = _settled(path)
    figures = {}
    for name, before in idle.items():
        after = loaded[name]
        figures[f"memory.idle_kib.{name}"] = before["pss"]
        figures[f"memory.idle_anon_kib.{name}"] = before["anon"]
        figures[f"memory.conns1000_kib.{name}"] = after["pss"]
        figures[f"memory.per_conn_kib.{name}"] = (after["pss"] - before["pss"]) / IDLE_CONNECTIONS
    return figures


class IdleConnections:
    """Idle connections through the path, each verified by one request."""

    def __init__(self, path, count):
        self.path, self.count, self.sockets = path, count, []

    def __enter__(self):
        request = f"GET / HTTP/1.1\r\nHost: {self.path.web[0]}\r\n\r\n".encode()
        try:
            for _ in range(self.count):
                peer = socket.create_connection(self.path.web, timeout=10)
                self.sockets.append(peer)
                peer.sendall(request)
                read_response(peer)
        except OSError as error:
            self.__exit__()
            raise BenchError(
                f"{self.path.name}: idle connection {len(self.sockets)} of {self.count} failed: "
                f"{error}\n{self.path.logs()}"
            ) from error
        return self

    def __exit__(self, *_):
        for peer in self.sockets:
            peer.close()


def read_response(peer: socket.socket) -> None:
    response = bytearray()
    while not read_part(peer, response):
        pass


def read_part(peer: socket.socket, response: bytearray) -> bool:
    """Reads once into `response`, and returns whether it is complete."""
    part = peer.recv(65536)
    if not part:
        raise OSError(f"closed after {len(response)} bytes of the response")
    response += part
    head, blank, body = bytes(response).partition(b"\r\n\r\n")
    if blank and not head.startswith(b"HTTP/1.1 200"):
        raise OSError(f"unexpected status {head.splitlines()[0]!r}")
    return len(body) >= backends.BODY_BYTES


def _settled(path, limit=6.0):
    """Memory usage once two samples 0.5 s apart differ by under 1%, or after `limit` seconds."""
    end = time.monotonic() + limit
    last = path.memory()
    while True:
        time.sleep(0.5)
        now = path.memory()
        if time.monotonic() > end or all(
            abs(now[n]["pss"] - last[n]["pss"]) <= last[n]["pss"] // 100 for n in now
        ):
            return now
        last = now


def _warm_up_iperf(path, workdir, deadline=30.0):
    """Sends traffic for a second to set up connections, windows and worker threads. Retries until
    the mesh has discovered the service."""
    end = time.monotonic() + deadline
    while True:
        try:
            _iperf(path, 1, 1, workdir)
            return
        except BenchError:
            if time.monotonic() > end:
                raise
            time.sleep(0.2)


def _iperf(path, streams, seconds, workdir):
    """Returns (bytes, seconds) as measured by the server."""
    host, port = path.iperf
    with path.at_server():
        server = backends.IperfServer(workdir)
    with server:
        argv = [
            "iperf3",
            "-c",
            host,
            "-p",
            str(port),
            "-P",
            str(streams),
            "-t",
            str(seconds),
            "-J",
            "--connect-timeout",
            "5000",
        ]
        out = output(argv, seconds + 30)
        try:
            result = json.loads(out)
        except ValueError as error:
            raise BenchError(f"{path.name}: iperf3 printed no JSON: {out[:200]!r}") from error
        if "error" in result:
            raise BenchError(f"{path.name}: iperf3: {result['error']}\n{path.logs()}")
        total = result["end"]["sum_received"]
        return total["bytes"], total["seconds"]


def _wrk(path, web, key, connections, seconds, extra):
    # The warm-up may end before the first handshake does, so its result is not checked.
    output(wrk_command(path.web, connections, 1, extra), 30)
    before, others, server = path.cpu(), children_cpu(), web["nginx"].cpu()
    result = _wrk_once(path, connections, seconds, extra)
    spent = _spent(path.cpu(), before)
    spent["ends"] = children_cpu() - others + web["nginx"].cpu() - server
    figures = {
        f"{key}.per_s": result["requests"] * 1e6 / result["duration_us"],
        f"{key}.errors": sum(result["errors"].values()),
    }
    figures |= {f"{key}.{p}_us": result[f"{p}_us"] for p in ("p50", "p90", "p99", "p999", "max")}
    in_ms = {name: cpu * 1000 for name, cpu in spent.items()}
    return figures | _per(f"{key}.cpu_ms_per_1000", in_ms, result["requests"] / 1000)


def _wrk_once(path, connections, seconds, extra):
    argv = wrk_command(path.web, connections, seconds, extra)
    return wrk_result(path, output(argv, seconds + 30))


def wrk_command(at: tuple[str, int], connections: int, seconds: int, extra: list[str]) -> list[str]:
    host, port = at
    argv = [
        "wrk",
        "-t1",
        f"-c{connections}",
        f"-d{seconds}s",
        "--latency",
        "--timeout",
        "10s",
        "-s",
        str(HERE / "report.lua"),
    ]
    return [*argv, *extra, f"http://{host}:{port}/"]


def wrk_result(path: Path, out: str) -> dict[str, Any]:
    line = next((line for line in out.splitlines() if line.startswith("RESULT ")), None)
    if line is None:
        raise BenchError(f"{path.name}: wrk gave no result: {out[:300]!r}\n{path.logs()}")
    result = json.loads(line.removeprefix("RESULT "))
    if result["requests"] == 0:
        raise BenchError(
            f"{path.name}: wrk received no response, errors {result['errors']}\n{path.logs()}"
        )
    return result


def h2load(path: Path, flags: list[str], seconds: int, body_bytes: int | None = None) -> int:
    """Returns the number of requests. Fails if one did, or lacked a body of `body_bytes`."""
    out = output(["h2load", f"-D{seconds}", *flags], seconds + 60)
    found = re.search(r"(?s)(\d+) succeeded, (\d+) failed.*\((\d+)\) data", out)
    if not found:
        raise BenchError(f"{path.name}: h2load gave no result: {out[:300]!r}")
    succeeded, failed, received = map(int, found.groups())
    if body_bytes:
        failed += max(succeeded - received // body_bytes, 0)
    if failed or not succeeded:
        what = f"{failed} requests failed" if failed else "h2load received no response"
        raise BenchError(f"{path.name}: {what}\n{out}\n{path.logs()}")
    return succeeded


def output(argv, limit):
    try:
        return subprocess.run(
            argv, capture_output=True, text=True, timeout=limit, check=False
        ).stdout
    except subprocess.TimeoutExpired as error:
        raise BenchError(f"{argv[0]} hung: killed after {limit} s ({' '.join(argv)})") from error


def _spent(after, before):
    return {name: after[name] - before[name] for name in after}


def _per(key, spent, units):
    """CPU per unit of work for each process, plus the proxies' sum and the gateways' mean."""
    each = {name: cpu / units for name, cpu in spent.items()}
    proxies = [cpu for name, cpu in each.items() if name != "ends"]
    if proxies:
        each["proxies"] = sum(proxies)
    gateways = [each[name] for name in GATEWAYS if name in each]
    if gateways:
        each["gateway"] = sum(gateways) / len(gateways)
    return {f"{key}.{name}": cpu for name, cpu in each.items()}
