"""Runs Causeway between two clusters (a sidecar and a gateway in each of `iad` and `phx`), or
sidecar to sidecar within `iad`.
"""

import os
import subprocess
import sys
import time
import urllib.error
import urllib.request
from pathlib import Path as File

import backends
from paths import HTTP, SAME, SAME_CLUSTER, Path, suffix
from processes import BenchError, listening, require_free

ROOT = File(__file__).resolve().parents[2]
WEB = "web.bench:80"
IPERF = "iperf.bench:5201"
GRPC = "grpc.bench:9090"
GATEWAY_PORT, ADMIN_PORT, GATEWAY_TELEMETRY, SIDECAR_TELEMETRY = 7443, 7444, 7445, 7446
READY_SECONDS = 30
# No per-connection log lines, because Envoy writes none in this benchmark either.
LOG = "warn"


def find_or_build(given):
    """The binary to measure: the given one, or an up-to-date production build of this tree."""
    if given:
        if not given.exists():
            raise BenchError(f"--causeway {given}: no such file")
        return given.resolve()
    # Standard output is reserved for the result tables.
    if (
        subprocess.run(
            [ROOT / "deploy" / "build"], cwd=ROOT, stdout=sys.stderr, check=False
        ).returncode
        != 0
    ):
        raise BenchError(
            "deploy/build failed, see above; use --causeway FILE to measure another binary"
        )
    return ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "dist" / "causeway"


class Cluster:
    """The loopback addresses of a cluster's processes."""

    def __init__(self, name, region, zone, prefix):
        self.name, self.region, self.zone, self.prefix = name, region, zone, prefix
        self.gateway = f"{prefix}.1"

    def sidecar(self, number=0):
        """A sidecar's address: .10 is on the measured path, higher ones are additional sidecars."""
        return f"{self.prefix}.{10 + number}"


IAD = Cluster("iad", "us-ashburn-1", "AD-1", "127.0.21")
PHX = Cluster("phx", "us-phoenix-1", "AD-1", "127.0.22")


def sidecar_name(cluster, number=0):
    return f"sidecar-{cluster.name}" + (f"-{number}" if number else "")


class Mesh(Path):
    """Two linked clusters with one gateway each and datagrams of `size` bytes. Subclasses add the
    sidecars."""

    clusters: tuple[Cluster, ...] = (IAD, PHX)
    # If false, `size` only names the setup, and connections discover it.
    sets_size = True
    log = LOG

    def __init__(self, workdir, binary, size):
        super().__init__()
        self.name = f"causeway-{size}"
        self.workdir = File(workdir) / self.name
        # Start without state from the previous run, so that recovery is not measured.
        self.workdir = _fresh(self.workdir)
        self.binary, self.size = File(binary), size
        # Further TOML by process name.
        self.settings: dict[str, str] = {}
        # Another subcommand, further flags and a command prefix by sidecar name.
        self.subcommands: dict[str, str] = {}
        self.flags: dict[str, list[str]] = {}
        self.wrappers: dict[str, list[str]] = {}
        self.env = {"CAUSEWAY_CONTEXT_DIR": str(self.workdir / "contexts")}

    def start_clusters(self):
        """Starts the gateways, waits until they are ready, and links the clusters."""
        require_free(
            {(c.gateway, p) for c in self.clusters for p in (ADMIN_PORT, GATEWAY_TELEMETRY)}
        )
        for cluster in self.clusters:
            place = ["--cluster", cluster.name, "--region", cluster.region, "--zone", cluster.zone]
            self.start_gateway(f"gateway-{cluster.name}", cluster.gateway, place)
        for cluster in self.clusters:
            url = f"http://{cluster.gateway}:{GATEWAY_TELEMETRY}/ready"
            self.wait_until(
                lambda url=url: is_ok(url), f"gateway-{cluster.name}: {url}", READY_SECONDS
            )
        if len(self.clusters) > 1:
            invitation = self.run_cli("link", "invite", "--context", IAD.name)
            self.run_cli("link", "accept", "--context", PHX.name, invitation)

    def start_gateway(self, name, at, flags):
        argv = [
            *("gateway", "--config", self._config(name), "--log", self.log, *flags),
            *("--data-dir", self.workdir / name, "--listen", f"{at}:{GATEWAY_PORT}"),
            *("--admin", f"{at}:{ADMIN_PORT}", "--telemetry", f"{at}:{GATEWAY_TELEMETRY}"),
        ]
        self.start(name, [self.binary, *argv], self.workdir, self.env)

    def token(self, cluster, *services):
        """Creates a join token for a workload that serves `services`, or for a client if none."""
        wanted = [arg for service in services for arg in ("--service", service)]
        wanted = wanted or ["--account", "client", "--namespace", "bench"]
        return self.run_cli(
            "token", "create", "--context", cluster.name, "--role", "workload", *wanted
        )

    def start_sidecar(
        self, cluster, token, number=0, serve=(), listen=(), dns_listen=None, wrapper=()
    ):
        """Starts a sidecar with `serve` (SERVICE=ADDR) and `listen` (ADDR=SERVICE) entries.

        `dns_listen` is the address of its DNS server. `wrapper` is a command prefix, such as
        `taskset -c 0`.
        """
        name, at = sidecar_name(cluster, number), cluster.sidecar(number)
        argv = [
            self.subcommands.get(name, "sidecar"),
            *("--config", self._config(name), "--log", self.log),
            *("--token", token, "--state-dir", self.workdir / name),
            *("--overlay", f"{at}:0", "--telemetry", f"{at}:{SIDECAR_TELEMETRY}"),
            *(arg for what in serve for arg in ("--serve", what)),
            *(arg for what in listen for arg in ("--listen", what)),
            *(("--capture", "redirect", "--dns-listen", dns_listen) if dns_listen else ()),
            *self.flags.get(name, ()),
        ]
        wrapper = wrapper or self.wrappers.get(name, ())
        self.start(name, [*wrapper, self.binary, *argv], self.workdir, self.env)
        return name

    def export(self, cluster, service):
        self.run_cli("export", "--context", cluster.name, service.partition(":")[0])

    def run_cli(self, *args):
        """Runs a CLI command and returns its output. Errors include its standard error."""
        argv = [str(self.binary), *(str(a) for a in args)]
        env = {**os.environ, **self.env}
        try:
            done = subprocess.run(
                argv, capture_output=True, text=True, timeout=READY_SECONDS, env=env, check=False
            )
        except subprocess.TimeoutExpired as error:
            raise BenchError(
                f"causeway {' '.join(argv[1:3])} hung for {READY_SECONDS} s\n{self.logs()}"
            ) from error
        if done.returncode != 0:
            what = (
                f"causeway {' '.join(argv[1:5])} failed with code {done.returncode}: "
                f"{done.stderr.strip()}"
            )
            raise BenchError(f"{what}\n{self.logs()}")
        return done.stdout.strip()

    def _config(self, name):
        """Writes the settings that have no flag. All processes use the same datagram size."""
        file = self.workdir / f"{name}.toml"
        # UDP capture needs privileges, and the benchmark does not use it.
        capture = "capture-udp = false\n" if name.startswith("sidecar") else ""
        size = f"[transport]\ndatagram-size = {self.size}\n" if self.sets_size else ""
        file.write_text(capture + self.settings.get(name, "") + size)
        return file


class Causeway(Mesh):
    """The cross-cluster setup: a client sidecar in iad, the web and iperf3 services in phx."""

    web = ("127.0.0.1", 18080)
    iperf = ("127.0.0.1", 15280)
    # The declared protocol of the web port. Opaque relays bytes unchanged, like Envoy's TCP proxy.
    protocol = "opaque"

    def up(self):
        require_free({self.web, self.iperf})
        self.start_clusters()
        self.start_server()
        self.start_client()
        self.wait_for_response(READY_SECONDS)
        return self

    def start_client(self) -> None:
        services = {WEB: self.web, IPERF: self.iperf, GRPC: self.grpc}
        listen = [f"{at[0]}:{at[1]}={service}" for service, at in services.items() if at]
        self.start_sidecar(self.clusters[0], self.token(self.clusters[0]), listen=listen)

    def start_server(self):
        """Starts the sidecar of the services and exports them."""
        self.serve(self.clusters[1])
        for service in (WEB, IPERF):
            self.export(PHX, service)

    def serve(self, cluster, number=0):
        ports = {f"{WEB}/{self.protocol}": backends.WEB_PORT, IPERF: backends.IPERF_PORT}
        if self.grpc:
            ports[f"{GRPC}/grpc"] = backends.GRPC_PORT
        serve = [f"{service}={backends.HOST}:{port}" for service, port in ports.items()]
        self.start_sidecar(cluster, self.token(cluster, *ports), number, serve=serve)


class CausewaySame(Causeway):
    """The same-cluster setup: both sidecars in iad. The gateway only runs the registry."""

    clusters = (IAD,)
    chain = SAME_CLUSTER
    kind = SAME
    # Only control connections still use the gateway.
    DIRECT_SHARE = 0.99

    def __init__(self, workdir, binary, size):
        super().__init__(workdir, binary, size)
        self.name += suffix(self.kind)

    def up(self):
        super().up()
        what = f"{self.name}: both sidecars reach each other without the gateway"
        self.wait_until(
            lambda: all(m["direct_alive"] for m in self._overlays().values()), what, READY_SECONDS
        )
        self.before = self._overlays()
        return self

    def start_server(self):
        self.serve(self.clusters[0], 1)

    def verify(self):
        """Returns the share of datagrams that each sidecar sent directly to the other since `up`.
        Fails if it is below DIRECT_SHARE."""
        shares = {}
        for name, after in self._overlays().items():
            sent, direct = (
                after[k] - self.before[name][k]
                for k in ("sent_datagrams_total", "direct_datagrams_total")
            )
            shares[f"direct_share.{name}"] = share = direct / sent if sent else 0.0
            if share < self.DIRECT_SHARE:
                raise BenchError(
                    f"{self.name}: {name} sent {direct:.0f} of {sent:.0f} datagrams directly, "
                    "the rest to the gateway"
                )
        return shares

    def _overlays(self):
        sidecars = enumerate(SAME_CLUSTER)
        return {name: overlay_metrics(self.clusters[0].sidecar(n)) for n, name in sidecars}


class CausewayHttp(CausewaySame):
    """The same-cluster setup with one stream per HTTP request."""

    kind = HTTP
    protocol = "http"
    grpc: tuple[str, int] | None = ("127.0.0.1", 17080)


class WebOnly(CausewayHttp):
    """Serves only the web port. Waiting for another one to open would cost CPU time."""

    grpc = None

    def start_server(self) -> None:
        cluster, web = self.clusters[0], f"{WEB}/{self.protocol}"
        served = f"{web}={backends.HOST}:{backends.WEB_PORT}"
        self.start_sidecar(cluster, self.token(cluster, web), 1, serve=[served])


class ManyConnections(Mesh):
    """CLIENTS sidecars in iad, each connected to all SERVERS sidecars in phx.

    This gives CLIENTS x SERVERS end-to-end connections through the two gateways, each between a
    pair of real sidecars.
    """

    CLIENTS, SERVERS = 32, 32
    FIRST_PORT = 19000

    def up(self):
        self.start_clusters()
        for number in range(1, self.SERVERS + 1):
            service = f"web{number}.bench:80/opaque"
            served = f"{service}={backends.HOST}:{backends.WEB_PORT}"
            self.start_sidecar(PHX, self.token(PHX, service), number, serve=[served])
            self.export(PHX, service)
        for number in range(1, self.CLIENTS + 1):
            listen = [
                f"{host}:{port}=web{port - self.FIRST_PORT}.bench:80"
                for host, port in self.listeners(number)
            ]
            # The first memory sample must be without connections.
            self.settings[sidecar_name(IAD, number)] = "preconnect = false\n"
            self.start_sidecar(IAD, self.token(IAD), number, listen=listen)
        wanted = [
            address for number in range(1, self.CLIENTS + 1) for address in self.listeners(number)
        ]
        self.wait_until(
            lambda: listening(*wanted), "every sidecar of iad listens", 2 * READY_SECONDS
        )
        return self

    def listeners(self, number):
        """The listen addresses of sidecar `number` in iad, in service order."""
        return [(IAD.sidecar(number), self.FIRST_PORT + n) for n in range(1, self.SERVERS + 1)]

    def connect(self, number, deadline=READY_SECONDS):
        """Opens end-to-end connections: one request from sidecar `number` to each server."""
        for host, port in self.listeners(number):
            what = f"{sidecar_name(IAD, number)} to web{port - self.FIRST_PORT}.bench"
            self.wait_until(lambda at=(host, port): backends.responds(*at), what, deadline)


def measure_connections(workdir, binary, size):
    """Measures gateway memory with 1,024 end-to-end connections, and sidecar memory per connection
    on both sides, in KiB."""
    with ManyConnections(workdir, binary, size) as mesh:
        mesh.up()
        time.sleep(2)
        before = {name: m["pss"] for name, m in mesh.memory().items()}
        for number in range(1, mesh.CLIENTS + 1):
            mesh.connect(number)
        time.sleep(2)
        after = {name: m["pss"] for name, m in mesh.memory().items()}
        grown = {name: after[name] - before[name] for name in after}
        clients = [grown[sidecar_name(IAD, n)] / mesh.SERVERS for n in range(1, mesh.CLIENTS + 1)]
        servers = [grown[sidecar_name(PHX, n)] / mesh.CLIENTS for n in range(1, mesh.SERVERS + 1)]
        idle = [kib for name, kib in before.items() if name.startswith("sidecar")]
        return {
            "connections.idle_sidecar_kib": sum(idle) / len(idle),
            "connections.count": mesh.CLIENTS * mesh.SERVERS,
            "connections.gateway_kib.gateway-iad": after["gateway-iad"],
            "connections.gateway_kib.gateway-phx": after["gateway-phx"],
            "connections.per_connection_kib.client": sum(clients) / len(clients),
            "connections.per_connection_kib.server": sum(servers) / len(servers),
        }


def overlay_metrics(at):
    """The overlay socket metrics of the sidecar at `at`, without their prefix."""
    return metrics(at, "causeway_overlay_")


def metrics(at: str, prefix: str = "causeway_") -> dict[str, float]:
    """A sidecar's series that start with `prefix`, by the rest of their name and their labels."""
    with urllib.request.urlopen(f"http://{at}:{SIDECAR_TELEMETRY}/metrics", timeout=5) as response:
        lines = response.read().decode().splitlines()
    found = (line.rpartition(" ") for line in lines if line.startswith(prefix))
    return {name.removeprefix(prefix): float(value) for name, _, value in found}


def version(binary):
    out = subprocess.run(
        [str(binary), "--version"], capture_output=True, text=True, timeout=20, check=False
    )
    return out.stdout.strip().removeprefix("causeway ") or "unknown"


def is_ok(url):
    try:
        with urllib.request.urlopen(url, timeout=2) as response:
            return response.status == 200
    except (OSError, urllib.error.URLError):
        return False


def _fresh(directory):
    """Creates an empty directory with this name and the first unused number."""
    for run in range(1, 1000):
        candidate = directory.with_name(f"{directory.name}-{run}")
        if not candidate.exists():
            candidate.mkdir(parents=True)
            return candidate
    raise BenchError(f"{directory}: too many runs, the limit is 999")
