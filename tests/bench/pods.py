"""Runs a setup in two pods: namespaces with capture, joined by veth pairs to a node's bridge.

The benchmark runs in the client's pod, and Causeway's gateway on the node.
"""

import socket
import struct
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import Any

import mesh
from paths import SAME_CLUSTER, Path
from processes import Process
from wan_network import entered, namespace_name, run, temporary_namespace

CLUSTER = mesh.Cluster("iad", "us-ashburn-1", "AD-1", "10.78.0")
CLIENT, SERVER = SAME_CLUSTER
NODE = "node"
PROXY_GROUP = "1337"
IN_PROXY_GROUP = ("setpriv", f"--regid={PROXY_GROUP}", "--clear-groups", "--pdeathsig=keep")
SIDECAR_DNS = ("127.0.0.1", 15053)
# The peers' virtual address. Only capture makes it reachable.
SERVICE_ADDRESS = "10.79.0.1"
PEER_CAPTURE = f"""table ip capture {{
    chain outbound {{
        type nat hook output priority -100
        meta skgid {PROXY_GROUP} return
        ip daddr {SERVICE_ADDRESS} meta l4proto tcp redirect
    }}
}}
"""


def inside(name: str) -> AbstractContextManager[None]:
    return entered(f"/run/netns/{namespace_name(name)}")


@contextmanager
def network(mtu: int) -> Iterator[None]:
    """Creates the node and the pods, and enters the client's pod."""
    with ExitStack() as stack:
        for name in (NODE, CLIENT, SERVER):
            stack.enter_context(temporary_namespace(name, 65536))
        _ip(NODE, "link add name br0 up type bridge")
        _ip(NODE, f"address add {CLUSTER.gateway}/24 dev br0")
        for number, pod in enumerate(SAME_CLUSTER):
            peer = f"peer name eth0 mtu {mtu} netns {namespace_name(pod)}"
            _ip(NODE, f"link add name veth{number} up mtu {mtu} master br0 type veth {peer}")
            _ip(pod, f"address add {CLUSTER.sidecar(number)}/24 dev eth0")
            _ip(pod, "link set eth0 up")
            _ip(pod, f"route add default via {CLUSTER.gateway}")
        with inside(CLIENT):
            yield


def variant(setup: type[Path]) -> type[Path]:
    """The version of a same-cluster setup that runs in the pods."""
    capture = _Causeway if issubclass(setup, mesh.Mesh) else _Peer
    return type(setup.__name__, (capture, setup), {})


def _ip(name: str, command: str) -> None:
    run("ip", "-n", namespace_name(name), *command.split())


def _remove_capture(pod: str) -> None:
    with inside(pod):
        run("nft", "flush", "ruleset")


class _InPods(Path):
    def start(
        self, name: str, argv: list[Any], workdir: Any, env: Any = None, new_session: bool = True
    ) -> Process:
        with inside(name if name in SAME_CLUSTER else NODE):
            if name in SAME_CLUSTER:
                self.cleanup.callback(_remove_capture, name)
                self.install_capture()
                argv = [*IN_PROXY_GROUP, *argv]
            return super().start(name, argv, workdir, env, new_session)

    def install_capture(self) -> None:
        raise NotImplementedError

    def at_server(self) -> AbstractContextManager[None]:
        return inside(SERVER)


class _Peer(_InPods):
    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.addresses = {CLIENT: self.web[0], SERVER: CLUSTER.sidecar(1)}
        self.web, self.iperf = (SERVICE_ADDRESS, self.web[1]), (SERVICE_ADDRESS, self.iperf[1])
        self.grpc = self.grpc and (SERVICE_ADDRESS, self.grpc[1])

    def install_capture(self) -> None:
        run("nft", "-f", "-", stdin=PEER_CAPTURE)


class _Causeway(_InPods, mesh.Causeway):
    clusters = (CLUSTER,)

    def install_capture(self) -> None:
        # The exclusion is for this script's requests to the admin and telemetry ports.
        exempt = ["--gid", PROXY_GROUP, "--exclude-cidr", f"{CLUSTER.prefix}.0/24"]
        self.run_cli("sidecar", "init", "--capture", "redirect", *exempt)

    def start_client(self) -> None:
        self.start_sidecar(CLUSTER, self.token(CLUSTER), dns_listen="{}:{}".format(*SIDECAR_DNS))
        self.web, self.iperf = self._resolve(mesh.WEB), self._resolve(mesh.IPERF)
        self.grpc = self.grpc and self._resolve(mesh.GRPC)

    def _resolve(self, service: str) -> tuple[str, int]:
        name, _, port = service.partition(":")
        self.wait_until(lambda: _lookup(f"{name}.mesh"), f"the address of {name}.mesh")
        return _lookup(f"{name}.mesh"), int(port)


def _lookup(name: str) -> str:
    """The A record from the sidecar, or an empty string."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    query = struct.pack("!6H", 1, 0, 1, 0, 0, 0) + labels + struct.pack("!BHH", 0, 1, 1)
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.settimeout(2)
        try:
            server.connect(SIDECAR_DNS)
            server.send(query)
            response = server.recv(512)
        except OSError:
            return ""
    one_answer = struct.unpack("!3H", response[6:12]) == (1, 0, 0)
    return socket.inet_ntoa(response[-4:]) if one_answer else ""
