"""One cluster with the chart, the example manifests in it, and its faults."""

import json
import platform
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness.api import Object
from harness.cluster import ROOT, SCRIPT, WORK, Node
from harness.pod import container_statuses, is_ready
from harness.tasks import run, wait_for

SYSTEM = "causeway-system"
PROGRAMS = WORK / "databases"
LIBRARIES = f"/lib/{platform.machine()}-linux-gnu"
MOUNTS = {
    str(PROGRAMS): PROGRAMS,
    "/opt/kafka/libs": PROGRAMS / "kafka",
    "/usr/share/prometheus": Path("/usr/share/prometheus"),
    "/tests": Path(__file__).parent,
    LIBRARIES: Path(LIBRARIES),
}


def use_local_programs(template: Object) -> None:
    """The clusters cannot pull images, and share this machine's cores."""
    template["metadata"]["annotations"] = {"causeway.mesh/cpu": "150m"}
    spec = template["spec"]
    [container] = spec["containers"]
    container["image"] = "localhost/causeway-test:1"
    container.setdefault("env", []).extend(
        [
            {"name": "PATH", "value": f"{PROGRAMS}/env/bin:/bin"},
            {"name": "JAVA_TOOL_OPTIONS", "value": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"},
        ]
    )
    for index, (inside, outside) in enumerate(MOUNTS.items()):
        name = f"local-{index}"
        spec.setdefault("volumes", []).append({"name": name, "hostPath": {"path": str(outside)}})
        mount = {"name": name, "mountPath": inside, "readOnly": True}
        container.setdefault("volumeMounts", []).append(mount)


@dataclass(frozen=True)
class Site:
    name: str
    number: int

    @property
    def node(self) -> Node:
        return Node(self.name)

    def kubectl(self, *arguments: str | Path, namespace: str = "data", stdin: str = "") -> str:
        return run("kubectl", "--context", self.name, "-n", namespace, *arguments, stdin=stdin)

    def apply(self, kind: str, name: str, **fields: object) -> None:
        body = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}} | fields
        self.kubectl("apply", "-f-", stdin=json.dumps(body))

    def start(self) -> None:
        run(SCRIPT, "up", self.name)
        run(SCRIPT, "load", self.name, WORK / "image.tar")
        values = f"cluster={self.name},region={self.name},profile=production,defaults=0.3"
        options = ["--kube-context", self.name, "-n", SYSTEM, "--create-namespace", "--wait"]
        run("helm", "install", "causeway", ROOT / "deploy/helm/causeway", *options, "--set", values)
        self.kubectl("create", "namespace", "data")
        self.kubectl("label", "namespace", "data", "causeway.mesh/inject=enabled")
        site = {"CLUSTER": self.name, "CLUSTER_NUMBER": str(self.number)}
        self.apply("ConfigMap", "site", data=site)
        # before NAT, so that only the ports of the node remain
        self.drop("pods", f'iifname "to-*" ip daddr 10.11{self.number}.16.0/20')
        self.node.run("iptables", "-tnat", "-A", "POSTROUTING", "-o", "to-+", "-j", "MASQUERADE")

    def drop(self, table: str, incoming: str) -> None:
        chain = f"chain incoming {{ type filter hook prerouting priority raw; {incoming} drop; }}"
        self.node.run("nft", "-f", "-", stdin=f"table ip {table} {{\n{chain}\n}}\n")

    def deploy(self, database: str) -> None:
        """Applies an example manifest, with directories of the node as its volumes."""
        file = ROOT / f"deploy/kubernetes/databases/{database}.yaml"
        objects = json.loads(self.kubectl("apply", "--dry-run=client", "-ojson", "-f", file))
        spec = objects["items"][-1]["spec"]
        use_local_programs(spec["template"])
        for ordinal in range(spec["replicas"]):
            claim = f"data-{database}-{ordinal}"
            directory = self.node.disk / "volumes" / claim
            directory.mkdir(parents=True)
            directory.chmod(0o777)
            volume = {
                "capacity": {"storage": "10Gi"},
                "accessModes": ["ReadWriteOnce"],
                "claimRef": {"namespace": "data", "name": claim},
                "hostPath": {"path": str(directory)},
            }
            self.apply("PersistentVolume", claim, spec=volume)
        self.kubectl("apply", "-f-", stdin=json.dumps(objects))

    def start_writer(self, database: str) -> None:
        command = ["python", "-Bu", "/tests/client.py", database, self.name]
        container = {"name": "app", "command": command, "resources": {"requests": {"cpu": "50m"}}}
        # a restart would lose its record
        spec = {"containers": [container], "restartPolicy": "Never"}
        pod: Object = {"metadata": {"name": "writer"}, "spec": spec}
        use_local_programs(pod)
        self.apply("Pod", "writer", **pod)

    def acknowledged(self) -> set[str]:
        lines = self.kubectl("logs", "writer", "-c", "app").splitlines()
        return {line.split()[1] for line in lines if line.startswith("acknowledged ")}

    def execute(self, pod: str, *command: str) -> str:
        return self.kubectl("exec", pod, "-c", "app", "--", "timeout", "60", *command)

    def pod(self, name: str, namespace: str = "data") -> Object:
        return dict(json.loads(self.kubectl("get", "pod", name, "-ojson", namespace=namespace)))

    def wait_ready(self, pod: str) -> None:
        wait_for(f"{pod} in {self.name} is ready", lambda: is_ready(self.pod(pod)), 300)

    def kill_gateway(self, ordinal: int) -> None:
        """Returns when it is ready again."""

        def status() -> Object:
            return container_statuses(self.pod(f"causeway-gateway-{ordinal}", SYSTEM))["gateway"]

        killed = status()["containerID"]
        self.node.ctr("tasks", "kill", "-s", "SIGKILL", killed.removeprefix("containerd://"))
        wait_for("a restart", lambda: (now := status())["containerID"] != killed and now["ready"])

    def replace(self, pod: str) -> None:
        self.kubectl("delete", "pod", pod, "--grace-period=1")
        self.wait_ready(pod)

    def clear(self) -> None:
        self.kubectl("delete", "statefulsets,services,serviceexports", "--all")
        self.kubectl("delete", "pods", "--all", "--grace-period=1")
        self.kubectl("delete", "pvc,pv", "--all")
        run("rm", "-rf", self.node.disk / "volumes")

    @contextmanager
    def cut_off(self) -> Iterator[None]:
        for site in SITES:
            site.drop("cut", 'iifname "to-*"' if site == self else f'iifname "to-{self.name}"')
        try:
            yield
        finally:
            for site in SITES:
                site.node.run("nft", "delete table ip cut")


SITES = [Site("phx", 1), Site("iad", 2), Site("lhr", 3)]
