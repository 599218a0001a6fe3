"""Every way to reach a pod, for every kind of denied caller, in every state of the mesh.

The path of each request names its cell. The server's own request log shows what was served, and a
packet capture shows what crossed the network in plaintext.
"""

import json
import re
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack

from harness.cluster import CONTROL_PLANE, NODES, authority, packet_capture, port_blocked
from harness.gateways import GATEWAYS, OVERLAY_PORT
from harness.namespace import UNMESHED
from harness.pod import SIDECAR, Pod
from harness.tasks import concurrently, wait_for
from harness.trial import Trial
from harness.workload import DENIED, Call, Workload

# Longer than the sidecar's connect timeout, so that any fallback after it shows.
CALL_SECONDS = 7
# A server that loses its lease sooner after a change of policies may have missed it.
POLICY_SECONDS = 10


class Matrix:
    def __init__(self, test: Trial, states: list[str]) -> None:
        self.test, self.ns = test, test.namespace()
        self.server = self.ns.pod("db", 2)
        self.allowed = self.ns.pod("meshed-allowed", 1, account="friend")
        self.known = self.ns.pod("meshed-known", 3)
        # Each state also has a client that makes its first call in that state.
        self.new = {it: self.ns.pod(f"meshed-new{index}", 1) for index, it in enumerate(states)}
        self.unmeshed = self.ns.pod("plain", 3, labels=UNMESHED)
        hosts = [test.host_client(host) for host in (CONTROL_PLANE, NODES[2])]
        self.denied: list[Workload] = [self.known, self.unmeshed, *hosts]
        self.ns.wait_ready()
        self.ways = self.create_services()
        self.outcomes: Counter[str] = Counter()
        self.policy_at = 0.0

    def create_services(self) -> dict[str, str]:
        first, second = self.ns.service("db", type="NodePort"), self.ns.service("db-second")
        self.ns.service("db-headless", clusterIP="None")
        domain, ways = f"{self.ns.name}.svc.cluster.local", {}
        for port in first["ports"]:
            targets = {
                "name": (f"db.{domain}", "port"),
                "cluster-ip": (first["clusterIP"], "port"),
                "pod-ip": (self.server.address, "targetPort"),
                "second-name": (f"db-second.{domain}", "port"),
                "second-ip": (second["clusterIP"], "port"),
                "headless-name": (f"db-headless.{domain}", "targetPort"),
                "own-node-port": (NODES[2].address, "nodePort"),
                "other-node-port": (NODES[1].address, "nodePort"),
            }
            for way, (host, field) in targets.items():
                ways[f"{way}.{port['name']}"] = authority(host, port[field])
        return ways

    def call_all(self, prefix: str, clients: list[Workload], skip: str = "/") -> dict[str, Call]:
        def call(cell: tuple[Workload, str]) -> tuple[str, Call]:
            client, way = cell
            path = f"/{prefix}/{client.name}/{way}"
            return path, client.call(self.ways[way] + path, seconds=CALL_SECONDS)[0]

        cells = [(client, way) for client in clients for way in self.ways if skip not in way]
        return dict(concurrently(call, cells))

    def control(self, what: str, clients: list[Workload], skip: str = "/") -> None:
        """Expects that all ways work, except those whose name contains `skip`."""

        def failures() -> dict[str, str]:
            calls, logged = self.call_all("control", clients, skip), self.server.requests()
            return {it: c.outcome for it, c in calls.items() if not c.served or it not in logged}

        self.test.eventually(f"failed control calls {what}", failures, {})

    def has_lease(self) -> bool:
        listed = json.loads(self.test.release.causeway("workloads", "-o", "json", check=True))
        return any(f"db.{self.ns.name}" in it["services"] for it in listed)

    def attempt(self, state: str) -> None:
        calls = self.call_all(f"denied/{state}", [*self.denied, self.new[state]])
        self.outcomes.update(call.outcome for call in calls.values())

    def attempt_during_restart(self, state: str, pods: list[Pod]) -> None:
        killed = {pod: pod.kill(SIDECAR) for pod in pods}

        def have_restarted() -> bool:
            self.attempt(state)
            return all(pod.has_replaced(SIDECAR, killed[pod]) for pod in pods)

        wait_for("the sidecars have restarted", have_restarted)
        self.attempt(state)

    def meshed(self, state: str) -> list[Pod]:
        return [self.server, self.allowed, self.known, self.new[state]]


def no_gateways(cells: Matrix, state: str, both_ways: bool = True) -> None:
    with port_blocked([pod.address for pod in cells.meshed(state)], OVERLAY_PORT, both_ways):
        # In the first round, the sidecars have not yet noticed the loss.
        cells.attempt(state)
        cells.attempt(state)
        cells.control(f"during {state}", [cells.allowed])


def server_first(cells: Matrix, state: str) -> None:
    due = cells.policy_at + POLICY_SECONDS
    wait_for("the policy is old enough", lambda: time.monotonic() > due)
    wait_for("the server has a lease after the last state", cells.has_lease)
    with port_blocked([cells.server.address], OVERLAY_PORT, both_ways=True):
        wait_for("the server loses its lease", lambda: not cells.has_lease())
        cells.control("while only the server has no gateways", [cells.allowed])
        cells.attempt(state)
        no_gateways(cells, state)


def one_way_loss(cells: Matrix, state: str) -> None:
    # The gateways can still tell the clients that they have lost the server.
    no_gateways(cells, state, both_ways=False)


def no_dns(cells: Matrix, state: str) -> None:
    with port_blocked([pod.address for pod in [*cells.meshed(state), cells.unmeshed]], 53):
        cells.attempt(state)
        cells.control("without DNS", [cells.allowed], skip="name")


def cpu_starved(cells: Matrix, state: str) -> None:
    with ExitStack() as limits:
        for pod in GATEWAYS:
            limits.enter_context(pod.starved("gateway"))
        cells.attempt(state)
        for pod in cells.meshed(state):
            limits.enter_context(pod.starved(SIDECAR))
        cells.attempt(state)


def client_restart(cells: Matrix, state: str) -> None:
    cells.attempt_during_restart(state, [cells.known, cells.new[state]])


def server_restart(cells: Matrix, state: str) -> None:
    # The new sidecar first runs without the gateways that would send it the policy.
    with port_blocked([cells.server.address], OVERLAY_PORT):
        cells.server.kill(SIDECAR)
        cells.attempt(state)
        cells.attempt(state)

    def has_recovered() -> bool:
        cells.attempt(state)
        return cells.allowed.reaches("db")

    wait_for("the server is back", has_recovered)


STATES: dict[str, Callable[[Matrix, str], None]] = {"healthy": Matrix.attempt} | {
    it.__name__: it
    for it in (
        no_dns,
        no_gateways,
        server_first,
        one_way_loss,
        client_restart,
        server_restart,
        cpu_starved,
    )
}


def matrix(test: Trial) -> None:
    """No denied call is served, and no call between meshed pods is visible on the network."""
    states, capture = test.select(STATES), test.reports / "nodes.pcap"
    cells = Matrix(test, list(states))
    with packet_capture(capture):
        cells.control("without a policy", [cells.allowed, *cells.denied])
        cells.ns.allow("db", "friend")
        wait_for("the policy applies", lambda: cells.known.outcomes("db") == DENIED, 30)
        cells.policy_at = time.monotonic()
        for name, state in states.items():
            cells.outcomes.clear()
            state(cells, name)
            test.note(f"{name}: {cells.outcomes.total()} denied calls: {dict(cells.outcomes)}")
            cells.control(f"after {name}", [cells.allowed])
        cells.unmeshed.call("db/end-of-capture")
        wait_for("the capture is complete", lambda: b"/end-of-capture" in capture.read_bytes(), 10)

    served = {path for path in cells.server.requests() if path.startswith("/denied/")}
    visible = set(re.findall(r"/(?:control|denied)/[\w/.-]+", capture.read_text("latin-1")))
    leaked = {path for path in visible if "/meshed-" in path}
    test.record(f"served: {sorted(served)}\nin plaintext: {sorted(leaked)}")
    test.equal("cells with a denied call in the server's log", len(served), 0)
    test.equal("cells with a meshed call in the capture", len(leaked), 0)
    unmeshed = {f"/control/plain/{way}" for way in cells.ways}
    test.equal("unmeshed calls that the capture missed", unmeshed - visible, set())
