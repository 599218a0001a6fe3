"""The fields of Services and EndpointSlices that affect routing, with and without sidecars."""

import ipaddress
import time
from collections import Counter
from collections.abc import Callable

from harness.api import Object
from harness.cluster import IP, NODES, authority
from harness.differential import Side, compare
from harness.namespace import HEALTHZ, PORTS, UNMESHED, probe
from harness.tasks import concurrently, wait_for
from harness.trial import Trial

ALL = {"api-1", "api-2", "api-3"}
REFUSED = {"refused"}
CASES: dict[str, Callable[[Side], None]] = {}


def case(function: Callable[[Side], None]) -> Callable[[Side], None]:
    CASES[function.__name__] = function
    return function


def service_ports(host: str) -> list[str]:
    return [authority(host, 80), authority(host, 90)]


def pod_ports(host: str) -> list[str]:
    return [authority(host, 8080), authority(host, 9090)]


def start_pods(side: Side) -> None:
    """Starts the pods that the cases share: the client, and api-N on node N."""
    side.ns.service("empty")
    side.ns.service("api")
    side.ns.pod("client", 1)
    for node in NODES:
        side.ns.pod(
            f"api-{node}",
            node,
            args=[f"-listen=:808{node}", "-listen=:7000"],
            labels={"node": str(node), "remote": str(node != 1)},
            container={"ports": [{"name": "web", "containerPort": 8080 + node}]},
            spec={"hostname": f"api-{node}", "subdomain": "api-headless"},
        )
    side.ns.wait_ready()


@case
def spread(side: Side) -> None:
    side.routes("spread over zones", service_ports("api"), ALL)

    def with_fair_share() -> set[str]:
        shares = Counter(call.pod for call in side.call("api", 150))
        return {pod for pod, count in shares.items() if count >= 15}

    side.observe("pods with at least 10% of the calls", with_fair_share, ALL)


@case
def unready(side: Side) -> None:
    side.ns.service("standby")
    side.ns.service("standby-published", publishNotReadyAddresses=True)
    side.ns.service("mixed", selector={"node": "2"})
    container = {"readinessProbe": probe(HEALTHZ)}
    pod = side.ns.pod("standby", 2, labels={"node": "2"}, container=container)
    pod.wait_ready()
    side.routes("ready pod", service_ports("standby"), {"standby"})
    pod.set_healthy(False)
    wait_for("the pod is unready", lambda: not pod.is_ready())
    side.routes("only an unready pod", service_ports("standby"), REFUSED)
    side.routes("a ready and an unready pod", service_ports("mixed"), {"api-2"})
    side.routes("publishNotReadyAddresses", service_ports("standby-published"), {"standby"})
    side.routes("address of an unready pod", pod_ports(pod.address), {"standby"})
    pod.set_healthy(True)
    side.routes("pod that is ready again", service_ports("standby"), {"standby"})


@case
def terminating(side: Side) -> None:
    side.ns.service("leaving")
    side.ns.service("replaced", selector={"node": "3"})
    stop = {"preStop": {"exec": {"command": ["sh", "-c", "mkfifo /shared/stop; cat /shared/stop"]}}}
    container = {"readinessProbe": probe(HEALTHZ), "lifecycle": stop}
    pod = side.ns.pod("leaving", 3, labels={"node": "3"}, container=container)
    pod.wait_ready()
    side.routes("before termination", service_ports("replaced"), {"leaving", "api-3"})
    pod.delete(grace=120)
    side.routes("a ready and a terminating pod", service_ports("replaced"), {"api-3"})
    side.routes("only a terminating pod", service_ports("leaving"), {"leaving"})
    side.routes("address of a terminating pod", pod_ports(pod.address), {"leaving"})
    wait_for("the preStop hook runs", (pod.directory / "stop").exists)
    (pod.directory / "stop").write_text("")
    side.routes("after termination", service_ports("leaving"), REFUSED)


@case
def affinity(side: Side) -> None:
    side.ns.service("api-sticky", sessionAffinity="ClientIP")

    def is_sticky() -> list[bool]:
        found = [side.servers(url, 20) for url in service_ports("api-sticky")]
        return [len(pods) == 1 and pods < ALL for pods in found]

    side.observe("sessionAffinity keeps one pod", is_sticky, [True, True])
    side.ns.patch("Service", "api-sticky", spec={"sessionAffinity": "None"})
    side.routes("sessionAffinity removed", service_ports("api-sticky"), ALL)


@case
def affinity_timeout(side: Side) -> None:
    config = {"clientIP": {"timeoutSeconds": 1}}
    side.ns.service("api-brief", sessionAffinity="ClientIP", sessionAffinityConfig=config)
    seen: set[str] = set()

    def has_moved() -> bool:
        # Only a time without calls lets the affinity expire.
        time.sleep(1)
        seen.update(side.servers("api-brief", 1) & ALL)
        return len(seen) > 1

    side.observe("sessionAffinity expires", has_moved, True)


@case
def no_pods(side: Side) -> None:
    # A script that waits for a port stops at the first connection that succeeds.
    side.results["first connection to a Service without pods"] = side.servers("tcp://empty:90", 1)
    side.routes("Service without pods", ["tcp://empty:90", *service_ports("empty")], REFUSED)
    side.ns.patch("Service", "empty", spec={"selector": {"app": "api", "node": "2"}})
    side.routes("Service that gets a pod", service_ports("empty"), {"api-2"})


@case
def target_ports(side: Side) -> None:
    ports = [
        {"name": "http", "port": 80, "targetPort": "web"},
        {"name": "http-missing", "port": 81, "targetPort": "missing"},
        # This port is also a different port of the pods.
        {"name": "http-crossed", "port": 9090, "targetPort": 8080},
    ]
    side.ns.service("api-ports", ports=ports)

    def reached(port: int) -> set[tuple[str, int]]:
        return {(it.pod or it.outcome, it.port) for it in side.call(f"api-ports:{port}", 50)}

    by_name = {(f"api-{node}", 8080 + node) for node in NODES}
    side.observe("named targetPort that differs by pod", lambda: reached(80), by_name)
    side.observe("numeric targetPort", lambda: reached(9090), {(pod, 8080) for pod in ALL})
    side.observe("targetPort that no pod has", lambda: side.client.reaches("api-ports:81"), False)


@case
def undeclared_port(side: Side) -> None:
    pod = side.pod("api-2")
    side.routes("pod port in no Service", [pod.at(7000)], {"api-2"})
    side.observe("port that the Service lacks", lambda: side.client.reaches("api:7000"), False)
    side.observe("closed pod port", lambda: side.client.reaches(pod.at(7001)), False)


@case
def headless(side: Side) -> None:
    side.ns.service("api-headless", clusterIP="None")
    side.ns.service("portless", clusterIP="None", ports=[], selector={"node": "1"})
    for pod in sorted(ALL):
        name = f"{pod}.api-headless"
        side.routes(f"headless, {pod}", [*pod_ports(name), f"{name}:7000"], {pod})
    side.observe("headless, any pod", lambda: side.servers("api-headless:8080") <= ALL, True)
    side.routes("headless without ports", pod_ports("portless"), {"api-1"})


@case
def external_name(side: Side) -> None:
    name = f"api.{side.ns.name}.svc.cluster.local"
    side.ns.service("alias", type="ExternalName", externalName=name, selector=None)
    side.routes("ExternalName", service_ports("alias"), ALL)


@case
def no_selector(side: Side) -> None:
    def endpoint(pod: str, **conditions: bool) -> Object:
        return {"addresses": [side.pod(pod).address], "conditions": conditions}

    def add_slice(name: str, *endpoints: Object) -> None:
        side.ns.create(
            "EndpointSlice",
            name,
            metadata={"labels": {"kubernetes.io/service-name": "manual"}},
            addressType="IPv4" if IP == "ip" else "IPv6",
            ports=[{"name": port["name"], "port": port["targetPort"]} for port in PORTS],
            endpoints=endpoints,
        )

    side.ns.service("manual", selector=None)
    add_slice("manual-a", endpoint("api-2"), endpoint("api-1", ready=False))
    side.routes("no selector", service_ports("manual"), {"api-2"})
    add_slice("manual-b", endpoint("api-3", ready=True))
    side.routes("no selector, two slices", service_ports("manual"), {"api-2", "api-3"})


@case
def external_ips(side: Side) -> None:
    # Unused addresses in the nodes' network.
    address = str(ipaddress.ip_address(NODES[1].address) + 100 + side.meshed)
    side.ns.service("api-external", externalIPs=[address])
    # Nothing tells a sidecar to wait for an arbitrary address.
    side.routes("ClusterIP beside externalIPs", ["api-external"], ALL)
    side.routes("externalIPs", service_ports(address), ALL)


@case
def node_port(side: Side) -> None:
    ports = side.ns.service("api-nodes", type="NodePort")["ports"]
    urls = [authority(NODES[node].address, port["nodePort"]) for node, port in zip(NODES, ports)]
    side.routes("NodePort", urls, ALL)


@case
def host_port(side: Side) -> None:
    port = 7100 + side.meshed
    ports = [{"containerPort": 8080, "hostPort": port}]
    side.ns.pod("agent", 2, container={"ports": ports}).wait_ready()
    side.routes("hostPort", [authority(NODES[2].address, port)], {"agent"})


@case
def traffic_policy(side: Side) -> None:
    side.ns.service("far", internalTrafficPolicy="Local", selector={"remote": "True"})
    side.ns.service("api-local", internalTrafficPolicy="Local")
    side.routes("internalTrafficPolicy", service_ports("api-local"), {"api-1"})
    side.observe("internalTrafficPolicy, no local pod", lambda: side.client.reaches("far"), False)


@case
def traffic_distribution(side: Side) -> None:
    for value in ("PreferClose", "PreferSameZone", "PreferSameNode"):
        near, far = f"api-{value.lower()}", f"far-{value.lower()}"
        side.ns.service(near, trafficDistribution=value)
        side.ns.service(far, trafficDistribution=value, selector={"remote": "True"})
        side.routes(value, service_ports(near), {"api-1"})
        side.routes(f"{value}, no pod nearby", service_ports(far), {"api-2", "api-3"})


@case
def source_address(side: Side) -> None:
    pod = side.pod("api-2")

    def sources() -> set[str]:
        urls = [*service_ports("api"), *pod_ports(pod.address), pod.at(7000)]
        found = {call.source or call.outcome for url in urls for call in side.call(url)}
        return {"client" if it == side.client.address else it for it in found}

    side.observe("source address", sources, {"client"})


@case
def own_service(side: Side) -> None:
    side.ns.service("client-self")
    side.routes("pod that calls its own Service", service_ports("client-self"), {"client"})


def services(test: Trial) -> None:
    """Services route calls in the same way with and without sidecars."""
    cases = test.select(CASES).values()
    sides = [Side(test, meshed=False), Side(test, meshed=True)]
    concurrently(start_pods, sides)
    concurrently(lambda function: concurrently(function, sides), cases, limit=4)
    compare(test, *sides)


def ip_reuse(test: Trial) -> None:
    """An address that passes to another pod leads to that pod, with and without sidecars."""
    sides = [Side(test, meshed=False), Side(test, meshed=True)]
    # Each side has a node to itself, on which it chooses the addresses.
    concurrently(lambda side: reuse_address(side, node=2 + side.meshed), sides)
    compare(test, *sides)


def reuse_address(side: Side, node: int) -> None:
    side.ns.service("db", clusterIP="None")
    side.ns.service("other")
    side.ns.pod("client", 1)
    pod = side.ns.pod("db-1", node)
    side.ns.wait_ready()
    address = pod.address
    side.routes("first owner", [*pod_ports("db"), *pod_ports(address)], {"db-1"})
    side.ns.pod("db-2", 1)
    for name, labels in (("other-1", {}), ("unmeshed", UNMESHED), ("other-2", {})):
        pod.delete()
        NODES[node].assign_next(address)
        pod = side.ns.pod(name, node, labels=labels)
        pod.wait_ready()
        side.test.equal(f"address of {name}", pod.address, address)
        first = len(side.calls)
        side.routes(f"owner {name}", [pod.at(9090)] if labels else pod_ports(address), {name})
        side.results[f"other pods than {name}"] = {it.pod for it in side.calls[first:]} - {name, ""}
    side.routes("Service of the first owner", pod_ports("db"), {"db-2"})
