"""Unmodified applications that dial pod addresses or depend on their peers' addresses."""

import json
import re
from urllib.parse import quote

from harness.cluster import CONTROL_PLANE, NODES, api, authority
from harness.namespace import Namespace, probe
from harness.pod import Pod
from harness.tasks import run, wait_for
from harness.trial import Trial
from harness.workload import MESH

# Whatever reaches a pod with this annotation has passed through the mesh.
REFUSE = {"causeway.mesh/inbound": "refuse"}


def allow_discovery(ns: Namespace, account: str) -> None:
    """Lets a service account read the cluster's objects, until its namespace is deleted."""
    uid = api().call("GET", f"/api/v1/namespaces/{ns.name}")["metadata"]["uid"]
    owner = {"apiVersion": "v1", "kind": "Namespace", "name": ns.name, "uid": uid}
    named = {"metadata": {"name": ns.name, "ownerReferences": [owner]}}
    groups = ["", "discovery.k8s.io", "networking.k8s.io"]
    rule = {"apiGroups": groups, "resources": ["*"], "verbs": ["list", "watch"]}
    binding = {
        "roleRef": {"kind": "ClusterRole", "name": ns.name},
        "subjects": [{"kind": "ServiceAccount", "name": account, "namespace": ns.name}],
    }
    rbac = "/apis/rbac.authorization.k8s.io/v1"
    api().call("POST", f"{rbac}/clusterroles", named | {"rules": [rule]})
    api().call("POST", f"{rbac}/clusterrolebindings", named | binding)


def traefik(test: Trial) -> None:
    """Traefik with default settings reaches the pods of an Ingress, and policies apply to it."""
    ns = test.namespace()
    allow_discovery(ns, "traefik")
    command = ["/applications/traefik", "--providers.kubernetesingress"]
    # This only turns off the check for a newer version on the internet.
    command += ["--global.checknewversion=false"]
    ns.pod("traefik", 1, account="traefik", container={"command": command})
    ports = ns.service("traefik", type="NodePort", ports=[{"name": "web", "port": 80}])["ports"]
    for node in (2, 3):
        ns.pod(f"shop-{node}", node, annotations=REFUSE)
    ns.service("shop")
    ns.allow("shop", "traefik")
    backend = {"service": {"name": "shop", "port": {"number": 80}}}
    paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
    ns.create("Ingress", "shop", spec={"rules": [{"host": "shop.test", "http": {"paths": paths}}]})
    ns.wait_ready()
    user, url = test.host_client(CONTROL_PLANE), authority(NODES[2].address, ports[0]["nodePort"])

    def seen(field: str) -> set[str]:
        return {getattr(it, field) for it in user.call(url, 10, headers={"Host": "shop.test"})}

    test.eventually("calls through the Ingress", lambda: seen("outcome"), MESH, 60)
    test.eventually("pods", lambda: seen("pod"), {"shop-2", "shop-3"})
    ns.delete("AccessPolicy", "shop")
    ns.allow("shop", "nobody")
    # Traefik's own sidecar removes `causeway-reason` from the response that Traefik passes on.
    test.eventually("after the policy changed", lambda: seen("outcome"), {"403 "})


def prometheus(test: Trial) -> None:
    """Prometheus discovers and scrapes pods, with and without a Service, if policies allow it."""
    ns = test.namespace()
    allow_discovery(ns, "prometheus")
    port_name = "__meta_kubernetes_pod_container_port_name"
    job = {
        "job_name": "pods",
        "scrape_interval": "2s",
        "kubernetes_sd_configs": [{"role": "pod", "namespaces": {"names": [ns.name]}}],
        "relabel_configs": [
            {"source_labels": [port_name], "regex": "scraped", "action": "keep"},
            {"source_labels": ["__meta_kubernetes_pod_name"], "target_label": "pod"},
        ],
    }
    (ns.directory / "config.yaml").write_text(json.dumps({"scrape_configs": [job]}))
    command = ["/applications/prometheus", "--config.file=/shared/config.yaml"]
    server = ns.pod("prometheus", 1, account="prometheus", container={"command": command})
    container = {"ports": [{"name": "scraped", "containerPort": 8080}]}
    for name, account in (("allowed", "prometheus"), ("denied", "nobody")):
        ns.service(name)
        ns.pod(name, 2, container=container)
        ns.allow(name, account)
    worker = ns.pod("worker", 3, container=container, annotations=REFUSE)
    ns.wait_ready()

    def query(expression: str) -> dict[str, str]:
        [call] = worker.call(f"{server.at(9090)}/api/v1/query?query={expression}")
        if not call.served:
            return {"query": call.outcome}
        return {
            it["metric"]["pod"]: it["value"][1] for it in json.loads(call.body)["data"]["result"]
        }

    test.eventually("up", lambda: query("up"), {"allowed": "1", "denied": "0", "worker": "1"}, 60)
    identified = quote('scraped{pod="allowed",identity=~".*/sa/prometheus"}')
    test.equal("scrapes with an identity", query(identified), {"allowed": "1"})


def etcd(test: Trial) -> None:
    """Three etcd members with peer TLS, which checks source addresses, form a cluster."""
    ns = test.namespace()
    domain = f"etcd.{ns.name}.svc.cluster.local"
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    names = ["-subj", "/CN=etcd", "-addext", f"subjectAltName=DNS:*.{domain}"]
    files = ["-keyout", f"{ns.directory}/key", "-out", f"{ns.directory}/crt"]
    run("openssl", "req", "-x509", *key, *names, *files)
    ports = [{"name": "peer", "port": 2380}, {"name": "client", "port": 2379}]
    ns.service("etcd", clusterIP="None", publishNotReadyAddresses=True, ports=ports)
    urls = {f"etcd-{node}": f"https://etcd-{node}.{domain}:2380" for node in NODES}
    for node, (name, url) in zip(NODES, urls.items()):
        command = f"""etcd --name={name} --data-dir=/tmp/etcd --logger=zap --unsafe-no-fsync
            --heartbeat-interval=500 --election-timeout=3000 --peer-client-cert-auth
            --peer-cert-file=/shared/crt --peer-key-file=/shared/key
            --peer-trusted-ca-file=/shared/crt --listen-peer-urls=https://0.0.0.0:2380
            --listen-client-urls=http://0.0.0.0:2379 --advertise-client-urls=http://localhost:2379
            --initial-advertise-peer-urls={url}
            --initial-cluster={",".join(map("=".join, urls.items()))}"""
        # This path only succeeds after a read through the quorum.
        health = probe({"httpGet": {"path": "/health", "port": 2379}})
        container = {"command": command.split(), "readinessProbe": health}
        spec = {"hostname": name, "subdomain": "etcd"}
        ns.pod(name, node, container=container, spec=spec, annotations=REFUSE)
    test.eventually("ready members", lambda: sum(pod.is_ready() for pod in ns.pods()), 3, 90)


def redis(test: Trial) -> None:
    """A Redis replica follows its primary, which reports an address where the replica is."""
    ns = test.namespace()
    ns.service("primary", ports=[{"name": "redis", "port": 6379}])

    def start(name: str, node: int, *flags: str) -> Pod:
        command = ["redis-server", "--protected-mode", "no", "--dir", "/tmp", *flags]
        ready = probe({"tcpSocket": {"port": 6379}})
        container = {"image": "localhost/redis:1", "command": command, "readinessProbe": ready}
        return ns.pod(name, node, container=container, annotations=REFUSE)

    primary = start("primary", 2, "--repl-diskless-sync-delay", "0")
    replica = start("replica", 3, "--replicaof", "primary", "6379")
    ns.wait_ready()
    primary.execute("redis-cli", "set", "color", "blue")
    wait_for("replication", lambda: replica.execute("redis-cli", "get", "color") == "blue\n", 60)
    reported = re.findall("ip=([^,]+)", primary.execute("redis-cli", "info", "replication"))
    test.equal("addresses of replicas", reported, [replica.address])
    value = primary.execute("redis-cli", "-h", replica.address, "get", "color")
    test.equal("value at that address", value, "blue\n")
