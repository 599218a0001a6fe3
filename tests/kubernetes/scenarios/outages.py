"""Single failures of gateways and nodes."""

import json
import re
import time
from base64 import b64decode
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from functools import partial

from harness.cluster import NODES, api, authority, packet_filter, port_blocked
from harness.gateways import (
    GATEWAYS,
    OVERLAY_PORT,
    SYSTEM,
    admission,
    gateway_nodes,
    power_cut,
    replace_gateway,
    restart_gateways,
)
from harness.namespace import UNMESHED, Namespace
from harness.pod import Pod, has_sidecar
from harness.release import INSTALLED
from harness.tasks import wait_for
from harness.trial import Trial
from harness.workload import ANONYMOUS, DENIED, MESH


def without_sidecar(ns: Namespace) -> list[str]:
    return [pod["metadata"]["name"] for pod in ns.all("Pod") if not has_sidecar(pod)]


def expect_new_pod(test: Trial, ns: Namespace, node: int) -> Pod:
    """Starts a pod that must reach the Service `api`."""
    name, began = f"new-{time.monotonic_ns()}", time.monotonic()
    # Until Kubernetes notices that a node is down, the API server also tries the webhook there.
    pod = wait_for("a new pod is admitted", lambda: ns.pod(name, node), 90)
    pod.wait_ready(60)
    test.eventually("calls of a new pod", lambda: pod.outcomes("api"), MESH)
    test.note(f"a new pod worked after {time.monotonic() - began:.0f} s")
    return pod


def late_service(test: Trial) -> None:
    """A Service that kube-proxy knows before the sidecar does is never called in plaintext."""
    ns = test.namespace()
    db, web, plain = ns.pod("db", 2), ns.pod("web", 1), ns.pod("plain", 1, labels=UNMESHED)
    ns.wait_ready()
    with port_blocked([web.address], OVERLAY_PORT):
        service = ns.service("db", type="NodePort")
        urls = [
            authority(service["clusterIP"], 80),
            authority(NODES[1].address, service["ports"][0]["nodePort"]),
        ]
        wait_for("kube-proxy serves the Service", lambda: all(map(plain.reaches, urls)))
        reasons = {web.call(f"{url}/early", seconds=20)[0].reason for url in urls}
        test.equal("calls without gateways", reasons, {"address-unresolved"})
    test.equal("they reached the server", "/early" in db.requests(), False)
    for url in urls:
        test.eventually(f"{url} with gateways", partial(web.outcomes, url, 1), MESH)


def gateways_lost(test: Trial) -> None:
    """Without gateways, known and unmeshed destinations work, and unknown ones give a reason."""
    ns = test.namespace()
    services = {name: ns.service(name) for name in ("known", "unknown", "plain")}
    web, known, unknown = ns.pod("web", 1), ns.pod("known", 2), ns.pod("unknown", 3)
    plain = ns.pod("plain", 3, labels=UNMESHED)
    ns.wait_ready()
    test.eventually("unmeshed Service", lambda: known.outcomes("plain"), ANONYMOUS)
    test.eventually("with gateways", lambda: web.outcomes("known") | web.outcomes(known.at()), MESH)
    with port_blocked([web.address], OVERLAY_PORT):
        # The other connections stay idle for longer than it takes to give up on the gateways.
        urls = [authority(services["unknown"]["clusterIP"], 80), unknown.at(), "unknown"]
        end, outcomes = time.monotonic() + 25, set[str]()

        def call_unknown() -> bool:
            outcomes.update(web.call(url, seconds=20)[0].outcome for url in urls)
            return time.monotonic() > end

        wait_for("the end of the outage", call_unknown)
        test.note(f"unknown destinations: {outcomes}")
        unexplained = {it for it in outcomes - MESH if not re.fullmatch(r"50\d \S+", it)}
        test.equal("outcomes without a reason", unexplained, set())
        for url in ("known", known.at()):
            test.equal(f"known destination {url}", web.outcomes(url, 2), MESH)
        for url in ("plain", plain.at()):
            test.equal(f"first call to the unmeshed {url}", web.outcomes(url, 2), ANONYMOUS)
    test.eventually("with gateways again", lambda: web.outcomes("unknown"), MESH, 40)


def busy_gateways(test: Trial) -> None:
    """Gateways that are short of CPU still answer reads, and their probes allow for delays."""
    for container in GATEWAYS[0].get()["spec"]["containers"]:
        seconds = container["livenessProbe"]["timeoutSeconds"]
        test.equal(f"liveness timeout of {container['name']} is at least 5 s", seconds >= 5, True)
    before = [pod.container_id("gateway") for pod in GATEWAYS]
    with ExitStack() as limits:
        for pod in GATEWAYS:
            limits.enter_context(pod.starved("gateway", milliseconds=10))
        for _ in range(5):
            test.release.causeway("get", "accesspolicies", check=True)
    test.equal("containers", [pod.container_id("gateway") for pod in GATEWAYS], before)


def missed_injection(test: Trial) -> None:
    """No pod is admitted without a sidecar while gateways are replaced or unreachable."""
    results: Counter[str] = Counter()
    with ThreadPoolExecutor(1) as pool:
        for replacement in [pool.submit(replace_gateway, pod) for pod in GATEWAYS]:
            while not wait([replacement], timeout=0.05).done:
                results[admission()] += 1
            replacement.result()
    test.note(f"admissions: {dict(results)}")
    test.equal("pods without a sidecar", results["without a sidecar"], 0)
    containers = GATEWAYS[0].get()["spec"]["containers"]
    ports = {it["name"]: it["containerPort"] for each in containers for it in each["ports"]}
    rule = f"tcp dport {ports['webhook']} reject with tcp reset"
    with packet_filter(f"chain block {{ type filter hook forward priority 0; {rule}; }}"):
        test.equal("admission without a webhook", admission(), "rejected")


def drain(test: Trial) -> None:
    """After a drain, every pod has a sidecar and every node has one gateway."""
    ns = test.namespace()
    ns.deploy("api", 3)
    ns.wait_rolled_out()
    with ns.pods()[0].node.drained():
        ns.wait_rolled_out()
    test.equal("pods without a sidecar", without_sidecar(ns), [])
    test.eventually("nodes with a gateway", lambda: len(gateway_nodes()), 3, 90)


def restart_with_one_down(test: Trial) -> None:
    """Two gateways that restart while the third is down admit pods and accept changes."""
    ns = test.namespace()
    ns.service("api")
    ns.pod("api", 2).wait_ready()
    wait_for("each node has a gateway", lambda: len(gateway_nodes()) == 3)
    with power_cut(NODES[3]):
        restart_gateways([pod for pod in GATEWAYS if pod.node != NODES[3]])
        pod = expect_new_pod(test, ns, 1)
        ns.allow("api", "nobody")
        test.eventually("a new policy", lambda: pod.outcomes("api"), DENIED)


def stopped_sidecar(test: Trial) -> None:
    """A pod whose sidecar is dead refuses `connect()`, also after a gateway has restarted."""
    ns = test.namespace()
    ns.service("db", clusterIP="None")
    db, web = ns.pod("db", 2), ns.pod("web", 1)
    ns.wait_ready()

    def is_refused() -> bool:
        return "refused" in web.call(f"tcp://{db.at()}")[0].error

    test.eventually("with a sidecar", lambda: web.outcomes(db.at()), MESH)
    # The kubelet doubles its delay each time, and waits for 40 s after the fourth.
    for _ in range(3):
        wait_for("a new sidecar", partial(db.has_replaced, "causeway", db.kill("causeway")), 60)
    killed = db.kill("causeway")
    test.eventually("refused after the sidecar's death", is_refused, True)
    restart_gateways(GATEWAYS[:1])
    end = time.monotonic() + 3
    refusals = set[bool]()

    def probe() -> bool:
        refusals.add(is_refused())
        return time.monotonic() > end

    wait_for("the sidecars have the new gateway", probe)
    test.equal("the sidecar is still dead", db.has_replaced("causeway", killed), False)
    test.equal("refused with a new gateway", refusals, {True})
    test.eventually("with the next sidecar", lambda: web.outcomes(db.at()), MESH, 90)


def secret_conflicts() -> int:
    pattern = r'apiserver_request_total{code="409".*resource="secrets".* (\d+)'
    return sum(map(int, re.findall(pattern, api().call("GET", "/metrics"))))


def state_secret(test: Trial) -> None:
    """The Secret with the registry's copy is restored after its deletion."""

    def keys() -> set[str]:
        found = [it for it in SYSTEM.all("Secret") if it["metadata"]["name"] == "causeway-state"]
        return {key for secret in found for key in secret.get("data", {})}

    ns, before, conflicts = test.namespace(), keys(), secret_conflicts()
    # If this test fails, the next one needs a new installation.
    INSTALLED.unlink()
    SYSTEM.delete("Secret", "causeway-state")
    ns.service("api")
    ns.pod("api", 2).wait_ready()
    test.eventually("missing keys", lambda: before - keys(), set())
    replace_gateway(GATEWAYS[2])
    conflicts = secret_conflicts() - conflicts
    test.equal(f"{conflicts} conflicts at the API server are fewer than 20", conflicts < 20, True)
    expect_new_pod(test, ns, 1)
    test.release.mark_installed()


def large_backup(test: Trial) -> None:
    """A registry that exceeds one Secret survives the loss of all gateways."""

    def names() -> set[str]:
        listed = test.release.causeway("get", "services", "-o", "name", check=True)
        return {name for name in listed.split() if ".filler" in name}

    def is_backed_up(name: str) -> bool:
        data = {it["metadata"]["name"]: it.get("data", {}) for it in SYSTEM.all("Secret")}
        value = b64decode(data["causeway-state"].get("registry", ""))
        index = json.loads(value) if value.startswith(b"{") else {"parts": 0}
        parts = [data[f"causeway-state-{index['set']}{it}"] for it in range(index["parts"])]
        return name.encode() in b"".join(b64decode(it["registry"]) for it in parts)

    def add(services: list[str]) -> None:
        common = {"apiVersion": "causeway/v1", "kind": "Service", "spec": {"ports": ["80/http"]}}
        documents = [{**common, "metadata": {"name": f"{it}.filler{0:050}"}} for it in services]
        text = "\n---\n".join(map(json.dumps, documents))
        test.release.causeway("apply", "-f", "-", check=True, stdin=text)
        wait_for("the backup has the last service", lambda: is_backed_up(services[-1]), 90)

    # The next test needs an installation without these services.
    INSTALLED.unlink()
    add([f"s{it:060}" for it in range(10_000)])
    # The third backup replaces the Secrets of the first.
    add(["second-backup"])
    add(["third-backup"])
    before, old = names(), {pod.get()["metadata"]["uid"] for pod in GATEWAYS}
    test.equal("services before", len(before), 10_002)
    selector = "labelSelector=app.kubernetes.io/name=causeway-gateway"
    api().call("DELETE", f"{SYSTEM.path('Pod')}?{selector}", {"gracePeriodSeconds": 1})
    wait_for("new pods", lambda: all(it.get()["metadata"]["uid"] not in old for it in GATEWAYS))
    for pod in GATEWAYS:
        pod.wait_ready(120)
    test.equal("lost services", len(before - names()), 0)
