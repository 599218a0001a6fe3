"""The federation that `soak` runs: three clusters with five-minute certificates and an ingress."""

import shutil
from pathlib import Path

import envoy
import mesh
from backends import GRPC_PORT, HOST, WEB_PORT, responds
from mesh import IAD, PHX, Cluster
from processes import Process, require_free

LHR = Cluster("lhr", "uk-london-1", "AD-1", "127.0.23")
GATEWAYS = {IAD: 3, PHX: 3, LHR: 1}
PORTS = {"80/http": WEB_PORT, "81/opaque": WEB_PORT, "90/grpc": GRPC_PORT}
# Sidecars by their number in a cluster. Higher numbers come and go.
CLIENT, SERVER, RESTARTED_SERVER, INGRESS = range(4)
SERVICES = {IAD: "web.soak", PHX: "far.soak"}
HTTPS_PORT = 18443


def gateway_name(cluster: Cluster, number: int) -> str:
    return f"gateway-{cluster.name}-{number}"


def listener(cluster: Cluster, service: str, port: int, number: int = CLIENT) -> tuple[str, int]:
    """Where the application of a client's sidecar calls a service's port."""
    return cluster.sidecar(number), 19000 + 100 * list(SERVICES.values()).index(service) + port


class SoakMesh(mesh.Mesh):
    """`web.soak` runs in iad, and `far.soak` in phx. Both are called from iad and lhr."""

    clusters = tuple(GATEWAYS)
    sets_size = False
    log = "info"

    def __init__(self, workdir: str, binary: Path) -> None:
        super().__init__(workdir, binary, "soak")
        self.commands: dict[str, list[str | Path]] = {}
        self.ingress = (PHX.sidecar(INGRESS), HTTPS_PORT)
        # These are never restarted, so their usage shows a leak.
        self.permanent = [gateway_name(cluster, 1) for cluster in GATEWAYS]

    def up(self) -> SoakMesh:
        require_free((cluster.gateway, mesh.ADMIN_PORT) for cluster in GATEWAYS)
        for cluster, count in GATEWAYS.items():
            for number in range(1, count + 1):
                self.add_gateway(cluster, number)
        self.run_cli("federation", "create", "--context", IAD.name)
        self.join_federation(PHX)
        self.join_federation(LHR)
        for cluster, service in SERVICES.items():
            self.permanent.append(self.add_server(cluster, SERVER))
            self.add_server(cluster, RESTARTED_SERVER)
            self.export(cluster, service)
        for cluster in (IAD, LHR):
            self.permanent.append(self.add_client(cluster, CLIENT, "client"))
        self.permanent.append(self._add_ingress())
        return self

    def start(
        self,
        name: str,
        argv: list[str | Path],
        workdir: Path,
        env: dict[str, str] | None = None,
        new_session: bool = True,
    ) -> Process:
        self.commands[name] = argv
        return super().start(name, argv, workdir, env, new_session)

    def start_again(self, name: str) -> None:
        self.start(name, self.commands[name], self.workdir, self.env)

    def remove(self, name: str) -> None:
        """Stops a process for good, with time to drain."""
        self.processes.pop(name).stop(grace=30)
        del self.commands[name]
        shutil.rmtree(self.workdir / name)

    def wait_ready(self, at: str, port: int) -> None:
        url = f"http://{at}:{port}/ready"
        self.wait_until(lambda: mesh.is_ok(url), url, 2 * mesh.READY_SECONDS)

    def add_gateway(self, cluster: Cluster, number: int) -> str:
        name, at = gateway_name(cluster, number), f"{cluster.prefix}.{number}"
        flags = [
            *("--cluster", cluster.name, "--name", name, "--defaults", "0.3"),
            *("--region", cluster.region, "--zone", f"AD-{number}"),
            *("--workload-svid-lifetime", "5m", "--gateway-svid-lifetime", "5m"),
        ]
        if number > 1:
            token = self.run_cli("token", "create", "--context", cluster.name, "--role", "gateway")
            flags += ["--join", token, "--context", name]
        self.start_gateway(name, at, flags)
        self.wait_ready(at, mesh.GATEWAY_TELEMETRY)
        return name

    def join_federation(self, cluster: Cluster) -> None:
        invitation = self.run_cli("federation", "invite", "--context", IAD.name)
        self.run_cli("federation", "join", invitation, "--context", cluster.name)

    def add_server(self, cluster: Cluster, number: int) -> str:
        ports = {f"{SERVICES[cluster]}:{port}": server for port, server in PORTS.items()}
        serve = [f"{port}={HOST}:{server}" for port, server in ports.items()]
        name = self.start_sidecar(cluster, self.token(cluster, *ports), number, serve=serve)
        self.wait_ready(cluster.sidecar(number), mesh.SIDECAR_TELEMETRY)
        return name

    def add_client(self, cluster: Cluster, number: int, account: str) -> str:
        identity = ["--namespace", "soak", "--account", account]
        token = self.run_cli("token", "create", "--context", cluster.name, *identity)
        listen = [
            "{}:{}={}:{}".format(*listener(cluster, service, port, number), service, port)
            for service in SERVICES.values()
            for port in (80, 81, 90)
        ]
        name = self.start_sidecar(cluster, token, number, listen=listen)
        self.wait_ready(cluster.sidecar(number), mesh.SIDECAR_TELEMETRY)
        addresses = [listener(cluster, service, 80, number) for service in SERVICES.values()]
        self.wait_until(lambda: all(responds(*at) for at in addresses), f"calls through {name}")
        return name

    def _add_ingress(self) -> str:
        name = mesh.sidecar_name(PHX, INGRESS)
        envoy.certificates(self.workdir, [name])
        files = self.workdir / name
        self.subcommands[name] = "ingress"
        self.flags[name] = [
            f"--certificate={files}.pem,{files}.key",
            f"--https={self.ingress[0]}:{HTTPS_PORT}={SERVICES[IAD]}:80",
        ]
        self.start_sidecar(PHX, self.token(PHX), INGRESS)
        self.wait_ready(PHX.sidecar(INGRESS), mesh.SIDECAR_TELEMETRY)
        return name
