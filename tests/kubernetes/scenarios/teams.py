"""One team's objects do not affect another team."""

import itertools
import json
import os
import random
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from harness.api import ApiError
from harness.cluster import ROOT, api, kubectl
from harness.gateways import SYSTEM
from harness.namespace import Namespace
from harness.pod import Pod
from harness.tasks import concurrently, run, wait_for
from harness.trial import Trial
from harness.workload import DENIED, MESH

from .edge_objects import EdgeObject, EdgeObjects

# Changes of other teams take effect within this time, beside this many objects.
LIMIT_SECONDS = 5
TIMED_OBJECTS = 500


class Neighbor:
    """A team that keeps replacing its server and its policy, and times each change."""

    def __init__(self, test: Trial) -> None:
        self.ns = test.namespace()
        self.address = self.ns.service("api")["clusterIP"]
        self.names = (f"api-{index}" for index in itertools.count())
        self.server, self.web = self.ns.pod(next(self.names), 2), self.ns.pod("web", 1)
        self.ns.wait_ready()
        self.ns.allow("web", "default")
        self.delays: dict[str, list[float]] = {}

    def time(self, change: str, is_in_effect: Callable[[], bool]) -> None:
        began = time.monotonic()
        wait_for(f"the {change} is in effect", is_in_effect, 300)
        self.delays.setdefault(change, []).append(time.monotonic() - began)

    def change(self) -> None:
        self.ns.create("AccessPolicy", "api", spec={"service": "api"})
        self.time("new policy", lambda: self.web.outcomes("api", 1) == DENIED)
        self.ns.delete("AccessPolicy", "api")
        self.time("deleted policy", lambda: self.web.outcomes("api", 1) == MESH)
        old, self.server = self.server, self.ns.pod(next(self.names), 2)
        self.server.wait_ready()
        old.delete()
        self.time("rollout", lambda: self.web.call("api")[0].pod == self.server.name)

    def keep_changing(self, work: Callable[[], object]) -> None:
        """Makes changes during `work`, and once after it."""
        with ThreadPoolExecutor(1) as pool:
            working = pool.submit(work)
            while not working.done():
                self.change()
            working.result()
        self.change()


def documents(test: Trial, without: Namespace) -> list[str]:
    """The registry's documents of all other namespaces."""
    items = json.loads(test.release.causeway("get", "all", "-o", "json", check=True))
    others = [it for it in items if not it["metadata"]["name"].endswith(f".{without.name}")]
    # The attestor of the chart's proxies lists the exported Services of all namespaces.
    others = [it for it in others if it["metadata"]["name"] != "kubernetes-proxy"]
    return [json.dumps([it["kind"], it["metadata"]["name"], it["spec"]]) for it in others]


def leftovers(test: Trial, ns: Namespace) -> list[str]:
    """The lines that still mention `ns`."""
    outputs = [test.release.causeway(*it.split()) for it in ("get all", "services", "diagnose")]
    for kind in ("ConfigMap", "Service"):
        outputs += json.dumps(SYSTEM.all(kind), indent=0).split("\\n")
    return [line for text in outputs for line in text.splitlines() if ns.name in line][:5]


def enable_gateways(test: Trial) -> None:
    kubectl("apply", "--server-side", "-f", run(ROOT / "tests/kubernetes/gateway-api").strip())
    test.release.upgrade("--set=ingress.enabled=true,ingress.service.type=ClusterIP")
    test.cleanup.callback(test.release.upgrade, "--set=ingress.enabled=false")


def noisy_namespace(test: Trial) -> None:
    """Generated objects of one namespace neither change nor delay the configuration of others."""
    seed = int(os.environ.get("CAUSEWAY_SEED", random.randrange(1 << 32)))
    count = int(os.environ.get("CAUSEWAY_OBJECTS", TIMED_OBJECTS))
    test.note(f"seed {seed}")
    enable_gateways(test)
    neighbor, noisy = Neighbor(test), test.namespace()
    # The Deployments of its Gateways get no pods.
    noisy.create("ResourceQuota", "all", spec={"hard": {"count/replicasets.apps": "0"}})
    own: Pod = noisy.pod("noisy", 3)
    own.wait_ready()
    neighbor.change()
    before = documents(test, without=noisy)
    addresses = [neighbor.address, neighbor.web.address]
    generator = EdgeObjects(seed, noisy.name, neighbor.ns.name, addresses)
    created: dict[tuple[str, str], EdgeObject] = {}

    def create(one: EdgeObject) -> None:
        try:
            noisy.create(one.kind, one.name, **one.fields)
            created[one.kind, one.name] = one
        except ApiError as error:
            test.record(f"refused: {str(error)[:600]}")

    def create_all() -> None:
        indexes = itertools.count()
        while (missing := count - len(created)) > 0:
            concurrently(create, [generator.next(next(indexes)) for _ in range(missing)], 2)

    neighbor.keep_changing(create_all)
    kinds = Counter(kind for kind, _ in created)
    test.note(f"{len(created)} objects: {dict(sorted(kinds.items()))}")
    test.equal("kinds without an object", set(generator.kinds) - set(kinds), set())
    test.equal("documents of others", set(documents(test, without=noisy)) ^ set(before), set())

    def delete_all() -> None:
        api().call("DELETE", f"/api/v1/namespaces/{noisy.name}")
        remaining = ["get", "namespace", noisy.name, "--ignore-not-found"]
        wait_for("the namespace is gone", lambda: not kubectl(*remaining), 120 + count / 5)

    neighbor.keep_changing(delete_all)
    test.eventually("what is left of them", lambda: leftovers(test, noisy), [], 60)
    test.equal("documents afterwards", set(documents(test, without=noisy)) ^ set(before), set())
    for change, delays in neighbor.delays.items():
        test.note(f"{change}: at most {max(delays):.1f} s in {len(delays)} tries")
        if count <= TIMED_OBJECTS:
            test.equal(f"{change} within {LIMIT_SECONDS} s", max(delays) <= LIMIT_SECONDS, True)
