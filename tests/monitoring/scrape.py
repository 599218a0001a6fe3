"""Scrapes the demo with Prometheus and runs every rule and dashboard query. Started by `run`."""

import json
import os
import select
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import ProxyHandler, Request, build_opener

DEADLINE_SECONDS = 120
PROMETHEUS = "127.0.0.1:9090"
OPEN_METRICS = "application/openmetrics-text"
# With --fault, it fails one request in ten.
FAULTY = 'destination_service="payments.shop"'
# The demo has only HTTP traffic.
RULES_WITHOUT_DATA = {
    "service:causeway_connections:rate5m",
    "service:causeway_connection_failures:ratio_rate5m",
}


def fetch(url: str, accept: str = "*/*") -> tuple[str, str]:
    """Returns the content type and the body."""
    request = Request(url, headers={"Accept": accept})
    with build_opener(ProxyHandler({})).open(request, timeout=30) as response:
        return response.headers["Content-Type"], response.read().decode()


def api(path: str, **parameters: str) -> Any:
    try:
        _, body = fetch(f"http://{PROMETHEUS}/api/v1/{path}?{urlencode(parameters)}")
    except HTTPError as error:
        if error.code == 400:
            sys.exit(f"Prometheus rejects {parameters}: {error.read().decode()}")
        raise
    return json.loads(body)["data"]


def values(query: str) -> list[float]:
    found = [series["value"][1] for series in api("query", query=query)["result"]]
    return [float(value) for value in found if value != "NaN"]


def wait_until_none(what: str, remaining: Callable[[], list[str]]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while True:
        try:
            left = remaining()
        except OSError as error:
            left = [str(error)]
        if not left:
            print(f"ok: {what}")
            return
        if time.monotonic() > deadline:
            sys.exit("\n  ".join([f"failed: {what}", *left]))
        time.sleep(1)


def wait_for_data(what: str, queries: list[str]) -> None:
    wait_until_none(what, lambda: [query for query in queries if not values(query)])


@contextmanager
def running(command: list[str], home: Path) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a process, and prints the end of its log if the test fails."""
    log = home / f"{Path(command[0]).name}.log"
    environment = {**os.environ, "HOME": str(home), "TMPDIR": str(home)}
    with log.open("w") as errors:
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, env=environment)
    try:
        yield process
    except BaseException:
        print(log.name, *log.read_text().splitlines()[-10:], sep="\n", file=sys.stderr)
        raise
    finally:
        process.terminate()
        try:
            process.wait(DEADLINE_SECONDS)
        finally:
            process.kill()


def prometheus_command(home: Path, targets: list[str]) -> list[str]:
    config = {
        "global": {"scrape_interval": "3s", "evaluation_interval": "3s"},
        "rule_files": [str(path.resolve()) for path in Path("deploy/prometheus").glob("*.yaml")],
        "scrape_configs": [{"job_name": "causeway", "static_configs": [{"targets": targets}]}],
    }
    (home / "prometheus.yaml").write_text(json.dumps(config))
    return [
        "prometheus",
        f"--config.file={home}/prometheus.yaml",
        f"--storage.tsdb.path={home}/data",
        f"--web.listen-address={PROMETHEUS}",
    ]


def check_formats(targets: list[str]) -> None:
    """The default is OpenMetrics, and promtool reads the text format."""
    for target in targets:
        url = f"http://{target}/metrics"
        content_type, body = fetch(url)
        assert content_type.startswith(OPEN_METRICS) and body.endswith("# EOF\n"), target
        content_type, body = fetch(url, "text/plain")
        assert content_type.startswith("text/plain; version=0.0.4"), target
        subprocess.run(["promtool", "check", "metrics"], input=body, text=True, check=True)
    print(f"ok: promtool accepts the metrics of {len(targets)} processes")


def check_rules() -> None:
    rules = [rule for group in api("rules")["groups"] for rule in group["rules"]]
    recorded = {rule["name"] for rule in rules if rule["type"] == "recording"}
    wait_for_data("recording rules have data", sorted(recorded - RULES_WITHOUT_DATA))
    rules = [rule for group in api("rules")["groups"] for rule in group["rules"]]
    failing = [rule for rule in rules if rule["health"] == "err"]
    assert not failing, failing


def dashboard_queries() -> list[str]:
    dashboards = [json.loads(path.read_text()) for path in Path("deploy/grafana").glob("*.json")]
    panels = [panel for dashboard in dashboards for panel in dashboard["panels"]]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    assert queries
    return [query.replace("$__rate_interval", "1m").replace("$service", ".+") for query in queries]


def check_gateway_panels() -> None:
    """Gateways and sidecars share some metric names, so a query may select both by mistake."""
    gateways = instances("causeway_gateway_info")
    row, queries = "", list[str]()
    for panel in json.loads(Path("deploy/grafana/mesh.json").read_text())["panels"]:
        if panel["type"] == "row":
            row = panel["title"]
        elif row == "Gateways":
            queries.extend(target["expr"] for target in panel["targets"])
    assert queries
    for query in queries:
        others = instances(query.replace("$__rate_interval", "1m")) - gateways
        assert not others, f"{query} also shows the sidecars {others}"
    print("ok: the panels about gateways show no sidecars")


def instances(query: str) -> set[str]:
    labels = (series["metric"] for series in api("query", query=query)["result"])
    return {of["instance"] for of in labels if "instance" in of}


def check(targets: list[str]) -> None:
    wait_for_data("every process is scraped", [f"sum(up) == {len(targets)}"])
    wait_for_data(
        "the metrics describe the demo",
        [
            "count(count by (cluster) (causeway_gateway_info)) == 3",
            "sum(causeway_registry_is_leader) == 3",
            "min(causeway_link_up) == 1",
            f"service:causeway_request_failures:ratio_rate5m{{{FAULTY}}} > 0.05 < 0.2",
            f'ALERTS{{alertname="CausewayServiceFailing",{FAULTY}}}',
        ],
    )
    check_formats(targets)
    check_rules()
    wait_for_data("every dashboard query has data", dashboard_queries())
    check_gateway_panels()


def main() -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    command = [sys.argv[1], "demo", "--clusters", "3", "--traffic", "--fault", "-o", "json"]
    with tempfile.TemporaryDirectory() as home, running(command, Path(home)) as demo:
        assert demo.stdout
        assert select.select([demo.stdout], [], [], DEADLINE_SECONDS)[0], "the demo is not ready"
        started = json.loads(demo.stdout.readline())
        targets = [process["telemetry"] for process in started["gateways"] + started["sidecars"]]
        with running(prometheus_command(Path(home), targets), Path(home)):
            check(targets)


if __name__ == "__main__":
    main()
