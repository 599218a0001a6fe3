"""Runs the queries of canary analysis against workloads with one identity. Started by `run`.

The client's own records say what the queries must return.
"""

import itertools
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import ExitStack
from dataclasses import dataclass, field
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from scrape import fetch, prometheus_command, running, values, wait_for_data, wait_until_none

WINDOW_SECONDS = 15
CLIENT_TIMEOUT_SECONDS = 3
CLIENTS_PER_WORKLOAD = 8
LISTENER = "127.0.0.1:8080"
GATEWAY = "127.0.0.1:7445"
# The primary stays below this even on a busy machine.
MAX_MILLISECONDS = 1000


@dataclass
class Workload:
    owner: str
    version: str
    service: str
    # The statuses that it responds with in turn, and its delay in seconds. None hangs.
    statuses: list[int]
    delay: float | None
    # When each call ended, and whether it succeeded.
    calls: list[tuple[float, bool]] = field(default_factory=list)

    def success_percent(self) -> float:
        since = time.monotonic() - WINDOW_SECONDS
        recent = [succeeded for ended, succeeded in self.calls if ended > since]
        return 100 * sum(recent) / len(recent)


# Flagger's canary keeps the name of the Deployment, which is a prefix of the primary's.
PRIMARY = Workload("orders-primary", "v1", "orders-primary.shop", [200], 0.02)
CANARY = Workload("orders", "v2", "orders-canary.shop", [200, 200, 200, 500], 1.1)
HUNG = Workload("orders-hung", "v3", "orders-hung.shop", [], None)
WORKLOADS = [PRIMARY, CANARY, HUNG]


def flagger_queries(workload: Workload) -> list[str]:
    """The PromQL of Flagger's metrics request-success-rate and request-duration for Istio.

    Credit: the Flux authors, pkg/metrics/observers/istio.go in https://github.com/fluxcd/flagger
    (Apache License 2.0).
    """

    def rate(metric: str, more: str = "") -> str:
        labels = 'reporter="destination",destination_workload_namespace="shop"'
        labels += f',destination_workload=~"{workload.owner}"{more}'
        return f"sum(rate({metric}{{{labels}}}[{WINDOW_SECONDS}s]))"

    good = rate("istio_requests_total", ',response_code!~"5.*"')
    return [
        f"{good} / {rate('istio_requests_total')} * 100",
        f"histogram_quantile(0.99, {rate('istio_request_duration_milliseconds_bucket')} by (le))",
    ]


def documented_queries(workload: Workload) -> list[str]:
    """Success rate and latency for Flagger, and success rate for Argo Rollouts."""
    variables = {
        "namespace": "shop",
        "target": workload.owner,
        "interval": f"{WINDOW_SECONDS}s",
        "args.owner": workload.owner,
        "args.version": workload.version,
    }
    page = Path("docs/canary.md").read_text().replace("[2m]", "[{{ interval }}]")
    page = re.sub(r"\{\{ ?([\w.]+) ?\}\}", lambda match: variables[match[1]], page)
    return [query for _, query in re.findall(r"(?m)^( +)query: \|\n((?:\1 .*\n)+)", page)]


def serve(workload: Workload) -> int:
    """Starts the application and returns its port."""
    statuses = itertools.cycle(workload.statuses)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            threading.Event().wait(workload.delay)
            self.send_response_only(next(statuses))
            self.send_header("Content-Length", "0")
            self.end_headers()

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.socket.listen(10 * CLIENTS_PER_WORKLOAD)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def call(workload: Workload, stop: threading.Event) -> None:
    while not stop.wait(0.2):
        connection = HTTPConnection(LISTENER, timeout=CLIENT_TIMEOUT_SECONDS)
        try:
            connection.request("GET", "/", headers={"x-version": workload.version})
            succeeded = connection.getresponse().status == 200
        except OSError:
            succeeded = False
        connection.close()
        workload.calls.append((time.monotonic(), succeeded))


def route() -> str:
    """Splits by a header and not by weight, so that the client knows whom it called."""
    rules = [
        {
            "matches": [{"headers": [{"name": "x-version", "value": workload.version}]}],
            "backendRefs": [{"name": workload.service}],
        }
        for workload in WORKLOADS
    ]
    spec = {"parentRefs": [{"name": "orders.shop"}], "rules": rules}
    head = {"apiVersion": "causeway/v1", "kind": "Route", "metadata": {"name": "orders.shop"}}
    return json.dumps({**head, "spec": spec})


def start_mesh(stack: ExitStack, home: Path) -> list[str]:
    """Returns the telemetry addresses of the sidecars."""
    targets: list[str] = []

    def start(name: str, telemetry: str, *arguments: str) -> None:
        (home / name).mkdir()
        command = [sys.argv[1], *arguments, f"--telemetry={telemetry}"]
        stack.enter_context(running(command, home / name))
        url = f"http://{telemetry}/ready"
        wait_until_none(f"{name} is ready", lambda: [] if fetch(url) else [url])

    def cli(*arguments: str, text: str = "") -> str:
        env = {**os.environ, "HOME": str(home / "gateway")}
        return subprocess.check_output([sys.argv[1], *arguments], input=text, text=True, env=env)

    def sidecar(owner: str, version: str, grants: list[str], flags: list[str]) -> None:
        token = cli("token", "create", "--namespace=shop", *grants).strip()
        targets.append(f"127.0.0.1:{7500 + len(targets)}")
        # As in a pod.
        os.environ.update(CAUSEWAY_WORKLOAD_OWNER=owner, CAUSEWAY_WORKLOAD_VERSION=version)
        common = ["--overlay=127.0.0.1:0", "--metrics-naming=istio", "--drain=1s"]
        start(owner, targets[-1], "sidecar", f"--token={token}", *common, *flags)

    flags = ["--cluster=iad", "--name=iad-1", "--region=r", "--zone=1", "--listen=127.0.0.1:7443"]
    start("gateway", GATEWAY, "gateway", f"--data-dir={home}/iad", "--admin=127.0.0.1:7444", *flags)
    for workload in WORKLOADS:
        port = serve(workload)
        names = [workload.service, *(["orders.shop"] if workload is PRIMARY else [])]
        grants = ["--account=orders", *(f"--service={name}:80/http" for name in names)]
        served = [f"--serve={name}:80/http=127.0.0.1:{port}" for name in names]
        sidecar(workload.owner, workload.version, grants, served)
    cli("apply", "-f", "-", text=route())
    sidecar("storefront", "", ["--account=web"], [f"--listen={LISTENER}=orders.shop:80"])
    return targets


def check_labels() -> None:
    """Both sidecars of a call know both owners, and the older labels keep their meanings."""
    queries = []
    for workload in WORKLOADS:
        version = f'destination_version="{workload.version}"'
        own = 'source_workload="web",source_owner="storefront",source_version=""'
        own += f',destination_workload="orders",destination_owner="{workload.owner}",{version}'
        istio = 'source_workload="storefront",source_version="unknown"'
        istio += f',destination_workload="{workload.owner}",{version}'
        if workload is HUNG:
            istio += ',response_code="0",response_flags="DC"'
        # With the offset, the series cover a whole window.
        for prefix, labels in (("causeway_traffic", own), ("istio", istio)):
            series = f"{prefix}_requests_total{{{labels}}} offset {WINDOW_SECONDS}s"
            queries.append(f"count(count by (instance) ({series})) == 2")
    wait_for_data("both sides name the owners and versions", queries)


def check_analysis(workload: Workload) -> None:
    [builtin_success], [builtin_p99] = map(values, flagger_queries(workload))
    [success], [p99], [argo_success] = map(values, documented_queries(workload))
    seen = workload.success_percent()
    print(
        f"{workload.owner}: client {seen:.1f} %;",
        f"Flagger's queries {builtin_success:.1f} %, p99 {builtin_p99:.0f} ms;",
        f"documented {success:.1f} %, p99 {p99:.0f} ms, for Argo {argo_success:.1f} %",
    )
    # The windows of the client and of Prometheus differ by up to one scrape.
    tolerance = 5 if workload is CANARY else 1
    assert abs(success - seen) < tolerance and abs(argo_success - seen) < tolerance
    assert (success >= 99) == (workload is PRIMARY)
    # Flagger's query counts a request without a response as a success.
    assert abs(builtin_success - (100 if workload is HUNG else seen)) < tolerance
    for latency in (builtin_p99, p99):
        assert (latency < MAX_MILLISECONDS) == (workload is PRIMARY)


def main() -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory() as home, ExitStack() as stack:
        targets = start_mesh(stack, Path(home))
        stack.enter_context(running(prometheus_command(Path(home), targets), Path(home)))
        stop = threading.Event()
        stack.callback(stop.set)
        for workload in WORKLOADS * CLIENTS_PER_WORKLOAD:
            threading.Thread(target=call, args=(workload, stop), daemon=True).start()
        check_labels()
        for workload in WORKLOADS:
            check_analysis(workload)
        print("ok: the queries tell both canaries from the primary")


if __name__ == "__main__":
    main()
