"""The gateways and the sidecar of a site."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import traffic
from sites import APPLICATION, PORT, Site
from system import expect, inside, run, wait_for

# Causes that describe the test machine.
IGNORED = {"cpu-starvation", "small-socket-buffers", "full-disk", "failing-disk"}


class Cluster:
    def __init__(self, site: Site, flags: str = "") -> None:
        self.site, self.name, self.client = site, site.name, site.host(APPLICATION)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.launcher: list[str] = []
        os.environ["CAUSEWAY_CONTEXT_DIR"] = str(Path("contexts").absolute())
        for index in site.gateways:
            listen = " ".join(f"--listen {ip}:{PORT}" for ip in site.listen(index))
            address, port = site.advertised(index)
            join = f"--join-file {self._token('--role gateway')}" if index > 1 else ""
            self._start(
                index,
                f"""gateway --cluster {site.name} --name {site.host(index)} --zone z{index}
                --data-dir /run/{site.host(index)} --threads 2 --admin 127.0.0.1:7444 {listen}
                --advertise cluster={site.private(index)}:{PORT} --advertise link={address}:{port}
                --telemetry 127.0.0.1:7445 --election-timeout 1s {join} {flags}""",
            )

    def _start(self, index: int, arguments: str) -> None:
        log = Path(f"{self.site.host(index)}.log")
        argv = [*self.launcher, "causeway", *arguments.split(), "--region", self.name]
        with inside(log.stem), log.open("w") as output:
            self.processes[index] = subprocess.Popen(argv, stdout=output, stderr=output)
        wait_for(f"{log.stem} starts", lambda: expect("is ready" in log.read_text(), f"see {log}"))

    def _token(self, flags: str) -> Path:
        file = Path(f"{self.name}.token")
        file.write_text(self.command(f"token create {flags}"))
        return file

    def command(self, arguments: str, stdin: str = "", gateway: int = 1, allowed: int = 0) -> str:
        """Each gateway's admin API is on its own loopback, so the host selects the gateway."""
        with inside(self.site.host(gateway)):
            return run(f"causeway {arguments} --context {self.name}", stdin, allowed)

    def start_sidecar(self, peer: str, zone: int = 1, flags: str = "") -> None:
        service = f"app-{self.name}.test"
        traffic.serve(self.client)
        self._start(
            APPLICATION,
            f"""sidecar --state-dir /run/{self.client} --zone z{zone} --telemetry 127.0.0.1:7446
            --token-file {self._token(f"--service {service}:80/opaque")}
            --serve {service}:80/opaque=127.0.0.1:{traffic.SERVER_PORT}
            --listen 127.0.0.1:{traffic.MESH_PORT}=app-{peer}.test:80 {flags}""",
        )
        self.command(f"export {service}")

    def start_client(self, index: int, peer: str, port: str = "80") -> None:
        """Starts a sidecar that only calls the application of a cluster."""
        self._start(
            index,
            f"""sidecar --zone z1 --token-file {self._token("--account client")}
            --listen 127.0.0.1:{traffic.MESH_PORT}=app-{peer}.test:{port}""",
        )

    def start_server(self, protocol: str) -> None:
        port = f"app-{self.name}.test:80/{protocol}"
        self._start(
            APPLICATION,
            f"""sidecar --zone z1 --token-file {self._token(f"--service {port}")}
            --state-dir /run/{self.client} --serve {port}=127.0.0.1:{traffic.SERVER_PORT}""",
        )
        self.command(f"export app-{self.name}.test")

    def start_member(self, index: int, port: int, is_named: bool = True) -> None:
        """Starts an instance of `db.test`, which is captured like a pod."""
        with inside(self.site.host(index)):
            flags = f"--gid 991 --capture-udp false --inbound redirect --served-port {port}"
            run(f"causeway sidecar init --capture redirect {flags}")
        self.launcher = ["setpriv", "--regid=991", "--clear-groups", "--bounding-set=-all"]
        serve = (f"--serve db.test:{port}/{kind}=127.0.0.1:{port}" for kind in ("opaque", "udp"))
        name = f"--member db-{index}" if is_named else ""
        self._start(
            index,
            f"""sidecar --zone z1 --token-file {self._token("--service db.test")} {" ".join(serve)}
            --state-dir /run/{self.site.host(index)} {name}
            --capture redirect --capture-udp false
            --dns-kubernetes cluster.local --dns-resolv-conf /dev/null""",
        )
        self.command("export db.test")

    def start_ingress(self, peer: str, flags: str = "") -> None:
        self._start(
            APPLICATION,
            f"""ingress --zone z1 --token-file {self._token("--account ingress")}
            --max-per-client 10000 --client-timeout 15m {flags}
            --http 127.0.0.1:{traffic.MESH_PORT}=app-{peer}.test:80""",
        )

    def accept(self, inviter: Cluster, transit: bool = False) -> None:
        self.command("link accept -", inviter.command("link invite"))
        for here, there in [(self, inviter), (inviter, self)] if transit else []:
            here.command(f"link set {there.name} --transit on")

    def link(self, peer: str, gateway: int = 1) -> Any:
        return json.loads(self.command(f"link show {peer} -o json", gateway=gateway))

    def metric(self, series: str, index: int = 1) -> float:
        port = 7446 if index == APPLICATION else 7445
        lines = traffic.http_get(self.site.host(index), port, "/metrics").splitlines()
        return sum(float(it.split()[-1]) for it in lines if it.startswith(f"causeway_{series}"))

    def causes(self, gateway: int) -> set[str]:
        found = json.loads(self.command("diagnose -o json", gateway=gateway, allowed=1))
        return {cause["reason"] for cause in found["causes"]} - IGNORED

    def save_state(self, peer: str) -> None:
        for index in self.site.gateways:
            commands = [f"link show {peer}", "diagnose"]
            outputs = (self.command(it, gateway=index, allowed=1) for it in commands)
            Path(f"{self.site.host(index)}.txt").write_text("\n".join(outputs))
