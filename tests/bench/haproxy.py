"""Runs HAProxy in the same chains as Envoy, with mutual TLS between the proxies."""

from pathlib import Path as File

import backends
import envoy
import load
from paths import HTTP, SAME, SAME_CLUSTER, Path, suffix
from processes import require_free

# For each service: the port of the first proxy, of the other proxies, and of the server.
PORTS = {
    "web": (18082, 18444, backends.WEB_PORT),
    "iperf": (15282, 15444, backends.IPERF_PORT),
    "grpc": (17082, 17444, backends.GRPC_PORT),
}
DEFAULTS = """
global
    nbthread {threads}
    maxconn 2000
    # Like Envoy's default.
    ssl-default-server-options ssl-max-ver TLSv1.2
    ssl-default-server-ciphers ECDHE-ECDSA-AES128-GCM-SHA256
defaults
    backlog 4096
    timeout connect 5s
    timeout client 10m
    timeout server 10m
"""


def version() -> str:
    return load.output(["haproxy", "-v"], 20).split()[2]


class Haproxy(Path):
    """HAProxy between two clusters."""

    name = "haproxy"
    addresses = envoy.ADDRESS
    web = (backends.HOST, PORTS["web"][0])
    iperf = (backends.HOST, PORTS["iperf"][0])
    http = False

    def __init__(self, workdir: str) -> None:
        super().__init__()
        self.workdir = File(workdir) / self.name
        self.workdir.mkdir(exist_ok=True)

    def up(self) -> None:
        envoy.certificates(self.workdir, self.chain)
        for position, name in reversed(list(enumerate(self.chain))):
            require_free(self._address(service, position) for service in PORTS)
            # HAProxy looks for the key under this name.
            key = (self.workdir / f"{name}.key").read_bytes()
            (self.workdir / f"{name}.pem.key").write_bytes(key)
            config = self.workdir / f"{name}.cfg"
            sections = "".join(self._section(service, position) for service in PORTS)
            config.write_text(DEFAULTS.format(threads=self.peer_threads()) + sections)
            self.start(name, ["haproxy", "-db", "-f", config], self.workdir)
        self.wait_for_response()

    def _address(self, service: str, position: int) -> tuple[str, int]:
        if position == len(self.chain):
            return backends.HOST, PORTS[service][2]
        return self.addresses[self.chain[position]], PORTS[service][min(position, 1)]

    def _section(self, service: str, position: int) -> str:
        certificate = self.workdir / f"{self.chain[position]}.pem"
        tls = f" ssl crt {certificate} ca-file {self.workdir}/ca.pem verify required"
        http = self.http and service != "iperf"
        protocol = " proto h2" if http and service == "grpc" else ""
        bind = "bind {}:{}".format(*self._address(service, position)) + protocol
        server = "server next {}:{}".format(*self._address(service, position + 1)) + protocol
        lines = ["mode http", "http-reuse always"] if http else ["mode tcp"]
        if position > 0:
            bind += tls
            client = self.chain[position - 1]
            lines.append(f"tcp-request session reject unless {{ ssl_c_s_dn(cn) -m str {client} }}")
        if position + 1 < len(self.chain):
            server += f"{tls} verifyhost {self.chain[position + 1]}"
        return "\n    ".join([f"listen {service}", bind, *lines, server]) + "\n"


class HaproxySame(Haproxy):
    name = f"haproxy{suffix(SAME)}"
    chain = SAME_CLUSTER


class HaproxyHttp(HaproxySame):
    name = f"haproxy{suffix(HTTP)}"
    http = True
    grpc = (backends.HOST, PORTS["grpc"][0])
