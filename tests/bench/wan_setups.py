"""The setups on the emulated link: direct TCP, Envoy and Causeway."""

import urllib.request
from pathlib import Path as File
from typing import Any

import backends
import envoy
import mesh
from paths import Path
from processes import Process
from wan_network import PREFIX, Sides

IAD = mesh.Cluster("iad", "us-ashburn-1", "AD-1", PREFIX["iad"])
PHX = mesh.Cluster("phx", "us-phoenix-1", "AD-1", PREFIX["phx"])
Address = tuple[str, int]


class OverLink(Path):
    """Starts each process in the namespace that its name contains, and in the session of the
    idle loops, which then yield to it."""

    network: Sides

    def start(
        self, name: str, argv: list[Any], workdir: Any, env: Any = None, new_session: bool = False
    ) -> Process:
        with self.network.inside("phx" if "phx" in name else "iad"):
            return super().start(name, argv, workdir, env, new_session)


class DirectTcp(OverLink):
    name = "direct"
    web = (PHX.sidecar(), backends.WEB_PORT)
    iperf = (PHX.sidecar(), backends.IPERF_PORT)

    def up(self) -> None:
        self.wait_for_response(5)


class EnvoyOverLink(OverLink, envoy.Envoy):
    addresses = envoy.ADDRESS | {
        "gateway-iad": IAD.gateway,
        "gateway-phx": PHX.gateway,
        "sidecar-phx": PHX.sidecar(),
    }


class CausewayOverLink(OverLink, mesh.Causeway):
    """Uses the default settings. `server_settings` is TOML for the sidecar of the services."""

    clusters = (IAD, PHX)
    sets_size = False

    def __init__(self, workdir: str, binary: File, server_settings: str = "") -> None:
        super().__init__(workdir, binary, "wan")
        self.settings["sidecar-phx"] = server_settings

    def run_cli(self, *args: Any) -> str:
        with self.network.inside("phx" if "phx" in args else "iad"):
            return super().run_cli(*args)

    def add_gateway(self, cluster: mesh.Cluster) -> None:
        """Starts a second gateway, and waits until both clusters' gateways can reach it."""
        token = self.run_cli("token", "create", "--context", cluster.name, "--role", "gateway")
        name, at = f"gateway-{cluster.name}-2", f"{cluster.prefix}.2"
        place = ["--cluster", cluster.name, "--region", cluster.region, "--zone", "AD-2"]
        self.start_gateway(name, at, ["--join", token, "--context", name, *place])
        self.wait_until(
            lambda: self.metric(cluster.sidecar(), "overlay_gateways_alive") == 2,
            f"the sidecar of {cluster.name} reaches {name}",
        )

    def metric(self, host: str, name: str, port: int = mesh.SIDECAR_TELEMETRY) -> float:
        """The sum of a metric over its labels. `name` has no `causeway_` prefix."""
        side = "phx" if host.startswith(PHX.prefix) else "iad"
        url = f"http://{host}:{port}/metrics"
        with self.network.inside(side), urllib.request.urlopen(url, timeout=5) as response:
            lines = response.read().decode().splitlines()
        series = (line.rpartition(" ") for line in lines)
        return sum(float(v) for key, _, v in series if key.split("{")[0] == f"causeway_{name}")


class ManyEndpoints(CausewayOverLink):
    """Services with one endpoint each, and clients that have never contacted them."""

    SERVICES = 20
    FIRST_PORT = 19000

    def up(self) -> None:
        self.start_clusters()
        self.clients = 0
        for number in range(1, self.SERVICES + 1):
            service = f"web{number}.bench:80/http"
            served = f"{service}={backends.HOST}:{backends.WEB_PORT}"
            self.start_sidecar(PHX, self.token(PHX, service), number, serve=[served])
            self.export(PHX, service)
        for address in self.add_client(""):
            self.wait_until(lambda at=address: backends.responds(*at), f"a request to {address}")

    def add_client(self, settings: str) -> list[Address]:
        """Starts a sidecar with these TOML settings, and returns its address for each service."""
        self.clients += 1
        self.client = host = IAD.sidecar(self.clients)
        numbers = range(1, self.SERVICES + 1)
        listen = [f"{host}:{self.FIRST_PORT + n}=web{n}.bench:80" for n in numbers]
        self.settings[mesh.sidecar_name(IAD, self.clients)] = settings
        self.start_sidecar(IAD, self.token(IAD), self.clients, listen=listen)
        url = f"http://{host}:{mesh.SIDECAR_TELEMETRY}/ready"
        self.wait_until(lambda: mesh.is_ok(url), url)
        return [(host, self.FIRST_PORT + n) for n in numbers]
