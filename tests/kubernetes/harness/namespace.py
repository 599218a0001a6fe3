"""Creates the objects of a test in its namespace."""

import time
from collections.abc import Sequence
from typing import Any

from .api import Object
from .cluster import NODES, WORK, api
from .pod import SHARED, Pod
from .tasks import wait_for

GROUPS = {
    "AccessPolicy": "causeway.mesh/v1",
    "DaemonSet": "apps/v1",
    "Deployment": "apps/v1",
    "EgressPolicy": "causeway.mesh/v1",
    "EndpointSlice": "discovery.k8s.io/v1",
    "Export": "causeway.mesh/v1",
    "Gateway": "gateway.networking.k8s.io/v1",
    "GRPCRoute": "gateway.networking.k8s.io/v1",
    "HTTPRoute": "gateway.networking.k8s.io/v1",
    "Ingress": "networking.k8s.io/v1",
    "NetworkPolicy": "networking.k8s.io/v1",
    "ReferenceGrant": "gateway.networking.k8s.io/v1beta1",
    "Route": "causeway.mesh/v1",
    "ServiceExport": "multicluster.x-k8s.io/v1alpha1",
    "StatefulSet": "apps/v1",
    "TLSRoute": "gateway.networking.k8s.io/v1",
}
# The workload speaks HTTP on both ports, but sidecars relay the second one as opaque TCP.
PORTS = [
    {"name": "http", "port": 80, "targetPort": 8080},
    {"name": "tcp", "appProtocol": "tcp", "port": 90, "targetPort": 9090},
]
UNMESHED = {"causeway.mesh/inject": "disabled"}
# All nodes share this machine's cores. When those are busy, a sidecar only gets what it requests.
UNDER_LOAD = {"causeway.mesh/cpu": "150m"}
HEALTHZ = {"httpGet": {"path": "/healthz", "port": 8080}}


def probe(action: Object) -> Object:
    return action | {"periodSeconds": 1, "timeoutSeconds": 5, "failureThreshold": 2}


class Namespace:
    def __init__(self, name: str) -> None:
        self.name = name
        self.directory = SHARED / name

    def path(self, kind: str) -> str:
        prefix = f"/apis/{GROUPS[kind]}" if kind in GROUPS else "/api/v1"
        plural = f"{kind.lower()}s".replace("cys", "cies").replace("sss", "sses")
        return f"{prefix}/namespaces/{self.name}/{plural}"

    def create(self, kind: str, name: str, **fields: Any) -> Object:
        body = fields | {"apiVersion": GROUPS.get(kind, "v1"), "kind": kind}
        body["metadata"] = fields.get("metadata", {}) | {"name": name}
        return dict(api().call("POST", self.path(kind), body))

    def get(self, kind: str, name: str) -> Object:
        return dict(api().call("GET", f"{self.path(kind)}/{name}"))

    def all(self, kind: str, labels: str = "") -> list[Object]:
        return list(api().call("GET", f"{self.path(kind)}?labelSelector={labels}")["items"])

    def patch(self, kind: str, name: str, **fields: Any) -> None:
        api().call("PATCH", f"{self.path(kind)}/{name}", fields, "application/merge-patch+json")

    def delete(self, kind: str, name: str) -> None:
        api().call("DELETE", f"{self.path(kind)}/{name}")

    def template(
        self,
        name: str,
        *,
        account: str = "default",
        args: Sequence[str] = (),
        labels: Object | None = None,
        annotations: Object | None = None,
        container: Object | None = None,
        spec: Object | None = None,
    ) -> Object:
        """A pod of the test workload. Its label `app` is `name` up to the first dash."""
        self.create("ServiceAccount", account)
        mounts = {"shared": self.directory, "applications": WORK / "applications/bin"}
        app = {
            "name": "app",
            "image": "localhost/causeway-test:1",
            "command": ["/applications/workload", "-listen=:8080", "-listen=:9090", *args],
            "resources": {"requests": {"cpu": "30m"}},
            "volumeMounts": [{"name": it, "mountPath": f"/{it}"} for it in mounts],
        }
        defaults = {
            "serviceAccountName": account,
            "terminationGracePeriodSeconds": 1,
            "containers": [app | (container or {})],
            "volumes": [{"name": it, "hostPath": {"path": str(mounts[it])}} for it in mounts],
        }
        labels = {"app": name.split("-")[0]} | (labels or {})
        metadata = {"labels": labels, "annotations": annotations}
        return {"metadata": metadata, "spec": defaults | (spec or {})}

    def pod(self, name: str, node: int, **options: Any) -> Pod:
        """Creates a pod with the options of `template`."""
        template = self.template(name, **options)
        template["spec"]["nodeName"] = NODES[node].name
        self.create("Pod", name, **template)
        return Pod(self.name, name)

    def pods(self, labels: str = "") -> list[Pod]:
        return [Pod(self.name, it["metadata"]["name"]) for it in self.all("Pod", labels)]

    def wait_ready(self) -> None:
        for pod in self.pods():
            pod.wait_ready()

    def deploy(self, name: str, replicas: int | None, **options: Any) -> None:
        """Creates a Deployment whose pods stop gracefully, or without `replicas` a DaemonSet."""
        stop = {"preStop": {"sleep": {"seconds": 3}}}
        container = {"readinessProbe": probe(HEALTHZ), "lifecycle": stop}
        template = self.template(name, container=container, annotations=UNDER_LOAD, **options)
        template["spec"]["terminationGracePeriodSeconds"] = 20
        spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
        if replicas is None:
            self.create("DaemonSet", name, spec=spec)
        else:
            strategy = {"rollingUpdate": {"maxSurge": "100%", "maxUnavailable": 0}}
            self.create(
                "Deployment", name, spec=spec | {"replicas": replicas, "strategy": strategy}
            )

    def is_rolled_out(self, kind: str, name: str) -> bool:
        found = self.get(kind, name)
        status = found["status"]
        counts = ["replicas", "updatedReplicas", "readyReplicas"]
        if kind == "DaemonSet":
            counts = ["updatedNumberScheduled", "numberReady"]
        wanted = found["spec"].get("replicas", len(NODES))
        is_current = status.get("observedGeneration") == found["metadata"]["generation"]
        return is_current and all(status.get(count) == wanted for count in counts)

    def wait_rolled_out(self) -> None:
        """Waits until all workloads have only current, ready pods."""
        kinds = ("StatefulSet", "DaemonSet", "Deployment")
        names = [(kind, it["metadata"]["name"]) for kind in kinds for it in self.all(kind)]
        what = f"the workloads in {self.name} are ready"
        wait_for(what, lambda: all(self.is_rolled_out(*it) for it in names), 240)

    def restart(self, *deployments: str) -> None:
        template = {"metadata": {"annotations": {"restarted": str(time.time())}}}
        for name in deployments:
            self.patch("Deployment", name, spec={"template": template})
        self.wait_rolled_out()

    def service(self, name: str, **spec: Any) -> Object:
        """Returns the new Service's spec. It selects the `app` that is `name` up to a dash."""
        spec = {"selector": {"app": name.split("-")[0]}, "ports": PORTS} | spec
        return dict(self.create("Service", name, spec=spec)["spec"])

    def allow(self, service: str, account: str, *others: Object) -> None:
        """Creates a policy that admits only a service account and `others`."""
        callers = [{"namespace": self.name, "serviceAccount": account}, *others]
        rules = [{"action": "allow", "from": callers}]
        name = service.replace("*", "all")
        self.create("AccessPolicy", name, spec={"service": service, "rules": rules})

        def is_accepted() -> bool:
            conditions = self.get("AccessPolicy", name).get("status", {}).get("conditions", [])
            return any(it["type"] == "Accepted" and it["status"] == "True" for it in conditions)

        wait_for(f"the policy for {service} is accepted", is_accepted, 60)
