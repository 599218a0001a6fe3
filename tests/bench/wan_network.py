"""Two network namespaces, `iad` and `phx`, and the emulated link between them.

The benchmark runs in `iad`, like the client. It enters `phx` to start servers there.
"""

import ctypes
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from processes import BenchError, ProcessSet, die_with_parent

ROOT = Path(__file__).resolve().parents[2]
PREFIX = {"iad": "10.77.1", "phx": "10.77.2"}
RATE_MBIT = 1000
# The default limits, 4 MiB for sending, would hold TCP to 400 Mbit/s at 80 ms.
TCP_BUFFERS = "4096 131072 134217728"
CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)


def find_or_build(given: Path | None) -> Path:
    """The emulator: the given binary, or an optimized build of this tree."""
    if given:
        if not given.exists():
            raise BenchError(f"--emulator {given}: no such file")
        return given.resolve()
    argv = ["cargo", "build", "--locked", "--release", "-p", "causeway-wan"]
    if subprocess.run(argv, cwd=ROOT, stdout=sys.stderr, check=False).returncode != 0:
        raise BenchError("building causeway-wan failed, see above; or give --emulator FILE")
    return ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release" / "causeway-wan"


def run(*argv: str, stdin: str = "") -> str:
    done = subprocess.run(argv, input=stdin, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise BenchError(f"{' '.join(argv)} failed: {done.stderr.strip()}")
    return done.stdout


@contextmanager
def entered(namespace: str) -> Iterator[None]:
    """Moves this thread, and the children that it starts, into the namespace at that path."""
    with open("/proc/thread-self/ns/net") as before, open(namespace) as target:
        if _libc.setns(target.fileno(), CLONE_NEWNET) != 0:
            raise BenchError(f"cannot enter {namespace}: {os.strerror(ctypes.get_errno())}")
        try:
            yield
        finally:
            _libc.setns(before.fileno(), CLONE_NEWNET)


def namespace_name(label: str) -> str:
    return f"causeway-bench-{os.getpid()}-{label}"


@contextmanager
def temporary_namespace(label: str, mtu: int) -> Iterator[str]:
    """Creates a namespace whose loopback device has this MTU, and returns its name."""
    if os.geteuid() != 0:
        raise BenchError("this measurement creates network namespaces: run it as root")
    name = namespace_name(label)
    run("ip", "netns", "add", name)
    try:
        run("ip", "-n", name, "link", "set", "lo", "up", "mtu", str(mtu))
        yield name
    finally:
        run("ip", "netns", "delete", name)


@contextmanager
def own_loopback(mtu: int) -> Iterator[None]:
    with temporary_namespace("lo", mtu) as name, entered(f"/run/netns/{name}"):
        yield


class Sides(ExitStack):
    """The namespaces at the ends of a link."""

    def __init__(self) -> None:
        super().__init__()
        self.names: dict[str, str] = {}

    @contextmanager
    def inside(self, side: str) -> Iterator[None]:
        with entered(f"/run/netns/{self.names[side]}"):
            yield


class Network(Sides):
    """The link has an MTU of 1500, 1 Gbit/s and a 4 MiB queue. Each side has an MTU of 9000."""

    def __init__(self, emulator: Path, workdir: str, seed: int) -> None:
        super().__init__()
        self.binary, self.workdir, self.seed = emulator, workdir, seed
        self.rtt_ms = 0
        self.idle_loops = ProcessSet()

    def up(self, keeps_cores_awake: bool = True) -> None:
        for side in PREFIX:
            self.names[side] = self.enter_context(temporary_namespace(side, 9000))
        argv = [str(self.binary), "--seed", str(self.seed), "--between", *self.names.values()]
        self.emulator = subprocess.Popen(
            argv,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            preexec_fn=die_with_parent,  # noqa: PLW1509 (no threads are running)
        )
        self.callback(self.emulator.wait)
        self.callback(self.emulator.terminate)
        if not self._answer().startswith("linked"):
            raise BenchError("the link emulator did not start, see above")
        for side, prefix in PREFIX.items():
            with self.inside(side):
                run("ip", "link", "set", "wan0", "up", "mtu", "1500", "txqueuelen", "10000")
                for host in range(1, 60):
                    run("ip", "address", "add", f"{prefix}.{host}/32", "dev", "lo")
                for name in ("tcp_rmem", "tcp_wmem"):
                    Path("/proc/sys/net/ipv4", name).write_text(TCP_BUFFERS)
                Path("/proc/sys/net/ipv4/tcp_no_metrics_save").write_text("1")
        self.use_congestion_control("bbr")
        if keeps_cores_awake:
            self._keep_cores_awake()
        self.enter_context(self.inside("iad"))

    def _keep_cores_awake(self) -> None:
        """A hypervisor can take milliseconds to wake a halted core, which would distort the
        delays. These loops run only when nothing else does."""
        self.enter_context(self.idle_loops)
        for core in os.sched_getaffinity(0):
            argv = ["taskset", "-c", core, "chrt", "--idle", "0", "sh", "-c", "while :; do :; done"]
            self.idle_loops.start(f"idle-{core}", argv, self.workdir, new_session=False)

    def idle_seconds(self) -> float:
        """The time that nothing else has used, as the mean of the cores."""
        loops = self.idle_loops.cpu()
        return float(sum(loops.values()) / len(loops))

    def use_congestion_control(self, name: str) -> None:
        """Selects TCP's congestion control for new connections over the link."""
        for side, other in (("iad", "phx"), ("phx", "iad")):
            route = f"{PREFIX[other]}.0/24 dev wan0 src {PREFIX[side]}.1 congctl {name}"
            run("ip", "-n", self.names[side], "route", "replace", *route.split())

    def impair(self, loss_percent: float = 0, options: str = "") -> None:
        """Sets the loss of both directions and further options of the emulator."""
        assert self.emulator.stdin
        line = f"--delay {self.rtt_ms * 500}us --rate {RATE_MBIT}mbit --loss {loss_percent}%"
        print(line, options, file=self.emulator.stdin, flush=True)
        if (answer := self._answer()) != "ok":
            raise BenchError(f"the link emulator refused {line} {options}: {answer}")

    def _answer(self) -> str:
        assert self.emulator.stdout
        return self.emulator.stdout.readline().strip()

    @contextmanager
    def udp_blocked_on_link(self) -> Iterator[None]:
        self.impair(options="--block-udp")
        try:
            yield
        finally:
            self.impair()

    @contextmanager
    def udp_blocked_at(self, address: str) -> Iterator[None]:
        """Drops UDP from and to an address in `iad`."""
        drops = "".join(
            f"ip {end} {address} meta l4proto udp drop\n" for end in ("saddr", "daddr")
        )
        chain = f"chain input {{ type filter hook input priority 0\n{drops} }}"
        run("nft", "-f", "-", stdin=f"table ip blocked {{\n{chain}\n}}\n")
        try:
            yield
        finally:
            run("nft", "delete", "table", "ip", "blocked")
