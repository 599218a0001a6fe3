"""Random faults under load, with the same application in a meshed and an unmeshed namespace."""

import os
import random
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from harness.cluster import CONTROL_PLANE, NODES
from harness.gateways import GATEWAYS, gateway_nodes, power_cut, restart_gateways, wait_for_mesh
from harness.namespace import Namespace
from harness.tasks import concurrently, wait_for
from harness.trial import Trial
from harness.workload import Call, load_results

from .outages import expect_new_pod, without_sidecar

KINDS = ["drain", "power cut", "gateway restart", "power cut and restart", "API outage"]


@dataclass(frozen=True)
class Fault:
    kind: str
    node: int
    # The minimum duration. Kubernetes notices a lost node after about 50 s.
    seconds: int

    @contextmanager
    def active(self) -> Iterator[None]:
        node = NODES[self.node]
        others = [pod for pod in GATEWAYS if pod.node != node]
        with ExitStack() as outage:
            if self.kind == "drain":
                outage.enter_context(node.drained())
            if self.kind == "API outage":
                outage.enter_context(CONTROL_PLANE.off())
            if "power cut" in self.kind:
                outage.enter_context(power_cut(node))
            end = time.monotonic() + self.seconds
            if "restart" in self.kind:
                restart_gateways(others)
            yield
            time.sleep(max(0, end - time.monotonic()))


def faults(seed: int) -> Iterator[Fault]:
    """Each round has every kind once."""
    rng = random.Random(seed)
    while True:
        for kind in rng.sample(KINDS, len(KINDS)):
            longest = 10 if kind in ("drain", "gateway restart") else 70
            yield Fault(kind, rng.choice(list(NODES)), rng.randint(5, longest))


def start_load(ns: Namespace) -> None:
    """Puts one server and one client on each node, so that faults affect both sides equally."""
    term = {"labelSelector": {"matchLabels": {"app": "api"}}}
    required = [term | {"topologyKey": "kubernetes.io/hostname"}]
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}
    ns.service("api")
    ns.deploy("api", len(NODES), spec={"affinity": affinity})
    ns.wait_rolled_out()
    ns.deploy("client", None, args=["-load=http://api/"])
    ns.wait_rolled_out()


def calls_since(ns: Namespace, start: float) -> list[Call]:
    return [call for call in load_results(ns.directory) if call.started >= start]


def inject(test: Trial, fault: Fault, meshed: Namespace, plain: Namespace) -> None:
    began = time.time()
    test.note(str(fault))
    with fault.active():
        if fault.kind != "API outage":
            expect_new_pod(test, meshed, fault.node % len(NODES) + 1).delete()
            test.equal("pods without a sidecar during the fault", without_sidecar(meshed), [])
    if fault.kind == "API outage":
        # A kubelet can take a minute to watch its pods again.
        name = f"new-{time.monotonic_ns()}"
        first = wait_for("the API server is back", lambda: plain.pod(name, fault.node))
        first.wait_ready()
        first.delete()
        expect_new_pod(test, meshed, fault.node).delete()
    wait_for_mesh()
    wait_for("each node has a gateway", lambda: len(gateway_nodes()) == len(NODES))
    for name, ns in (("meshed", meshed), ("unmeshed", plain)):
        ns.wait_rolled_out()
        test.note_failures(f"  {name}", calls_since(ns, began))
    test.equal("pods without a sidecar", without_sidecar(meshed), [])


def disruptions(test: Trial) -> None:
    """Drains, power cuts, restarts and API outages fail no more calls than without the mesh."""
    seed = int(os.environ.get("CAUSEWAY_FAULT_SEED") or random.getrandbits(32))
    seconds = int(os.environ.get("CAUSEWAY_FAULT_SECONDS") or 1200)
    test.note(f"CAUSEWAY_FAULT_SEED={seed} CAUSEWAY_FAULT_SECONDS={seconds}")
    meshed, plain = test.namespace(), test.namespace(meshed=False)
    concurrently(start_load, [meshed, plain])
    began, schedule = time.time(), faults(seed)
    while time.time() < began + seconds:
        inject(test, next(schedule), meshed, plain)

    results = [calls_since(ns, began) for ns in (meshed, plain)]
    for name, calls in zip(("meshed", "unmeshed"), results):
        test.note_failures(f"in total, {name}", calls)
    rates = [sum(not call.served for call in calls) / len(calls) for calls in results]
    test.equal("meshed calls fail no more often", rates[0] <= rates[1], True)
    # Clients that do not run have no failures.
    test.equal("meshed clients made as many calls", len(results[0]) > 0.9 * len(results[1]), True)
    test.equal(
        "meshed calls in plaintext", sum(it.served and not it.identity for it in results[0]), 0
    )
