"""The measurements of `--path wan`. Each group starts its own setups and adds to `figures`.

Keys are `setup.measurement`, and end in their unit.
"""

import argparse
import socket
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Any

import backends
import machine
import mesh
from processes import BenchError
from wan_load import (
    Requests,
    SlowReaders,
    Transfer,
    connect_both_ends,
    first_byte_seconds,
    longest_pause,
    percentile,
)
from wan_network import Network
from wan_setups import IAD, PHX, CausewayOverLink, DirectTcp, EnvoyOverLink, ManyEndpoints

RTT_MS = 80
LOSS_PERCENT = (0, 0.1, 1)
CONCURRENT_REQUESTS = 50
SLOW_READERS = 100
# Round trips before a transfer's goodput counts. TCP needs about 15 to fill the link.
WARM_UP_ROUND_TRIPS = 25
REDUNDANCY = 'redundancy = ["web.bench"]\n'


class Round:
    """One run of the selected groups."""

    def __init__(
        self,
        arguments: argparse.Namespace,
        network: Network,
        binaries: dict[str, Path | None],
        listener: socket.socket,
    ) -> None:
        self.arguments, self.network, self.listener = arguments, network, listener
        self.causeway, self.envoy = binaries["causeway"], binaries["envoy"]
        self.seconds: int = arguments.seconds
        self.figures: dict[str, float] = {}
        # The use of all cores during the last measurement of goodput.
        self.busy_percent = 0.0

    def record(self, key: str, value: float | None) -> None:
        print(f"  {key}: {value if value is None else round(value, 2)}", file=sys.stderr)
        if value is not None:
            self.figures[key] = value

    def run(self, group: str) -> None:
        """Measures a group. It takes minutes, so stolen CPU time is reported, not avoided."""
        _, stolen = machine.undisturbed(getattr(self, group), stolen=1, attempts=1)
        key = "machine.stolen_percent"
        self.record(key, max(100 * stolen, self.figures.get(key, 0)))

    def each(self, *names: str, rtt_ms: int = RTT_MS) -> Iterator[str]:
        """The names whose program is available, with the link prepared for each."""
        for name in names:
            program, _, variant = name.partition("-")
            if {"causeway": self.causeway, "envoy": self.envoy}.get(program, True):
                self.network.rtt_ms = rtt_ms
                self.network.impair()
                self.network.use_congestion_control("cubic" if variant == "cubic" else "bbr")
                yield name

    @contextmanager
    def started(self, name: str, kind: type[CausewayOverLink] = CausewayOverLink) -> Iterator[Any]:
        workdir = self.network.workdir
        if name.startswith("causeway"):
            assert self.causeway
            setup: Any = kind(workdir, self.causeway, REDUNDANCY * name.endswith("redundant"))
        elif name.startswith("envoy"):
            setup = EnvoyOverLink(workdir, self.envoy, self.arguments.envoy_tls)
        else:
            setup = DirectTcp()
        setup.network = self.network
        with setup:
            try:
                setup.up()
                yield setup
            except (BenchError, OSError) as error:
                raise BenchError(f"{name}: {error}\n{setup.logs()}") from error

    def transfer(self, setup: Any, direction: str) -> Transfer:
        client, server = connect_both_ends(setup.iperf, self.listener)
        return Transfer(client, server) if direction == "up" else Transfer(server, client)

    def warm_up(self) -> float:
        time.sleep(WARM_UP_ROUND_TRIPS * self.network.rtt_ms / 1000)
        return time.monotonic()

    def goodput(self, transfer: Transfer) -> float:
        with transfer:
            start, idle = self.warm_up(), self.network.idle_seconds()
            time.sleep(self.seconds)
            self.busy_percent = 100 - 100 * (self.network.idle_seconds() - idle) / self.seconds
            return transfer.mbit(start, time.monotonic())

    def bulk(self) -> None:
        """One connection. The first transfer of a setup also gives the time to full speed."""
        for name in self.each("causeway", "direct-bbr", "envoy-bbr", "direct-cubic", "envoy-cubic"):
            both = name in ("causeway", "direct-bbr")
            with self.started(name) as setup:
                for loss in LOSS_PERCENT:
                    self.network.impair(loss)
                    for direction in ("up", "down") if both else ("up",):
                        transfer = self.transfer(setup, direction)
                        self.record(f"{name}.{direction}_{loss}_mbit", self.goodput(transfer))
                        if (loss, direction) == (0, "up"):
                            took = transfer.seconds_to_full_speed(2 * RTT_MS / 1000)
                            self.record(f"{name}.full_speed_s", took)
                            self.record(f"{name}.busy_percent", self.busy_percent)

    def far(self) -> None:
        for name in self.each("causeway", "direct-bbr", rtt_ms=200):
            with self.started(name) as setup:
                for direction in ("up", "down"):
                    mbit = self.goodput(self.transfer(setup, direction))
                    self.record(f"{name}.{direction}_200ms_mbit", mbit)

    def fairness(self) -> None:
        """Causeway and a direct TCP connection share the link."""
        for name in self.each("causeway-bbr", "causeway-cubic"):
            with self.started(name) as setup, self.transfer(DirectTcp(), "up") as tcp:
                self.warm_up()
                with self.transfer(setup, "up") as ours:
                    start = self.warm_up()
                    time.sleep(2 * self.seconds)
                    rates = [one.mbit(start, time.monotonic()) for one in (ours, tcp)]
                self.record(f"{name}.share_percent", 100 * rates[0] / sum(rates))

    def latencies(self, setup: Any, key: str) -> None:
        with Requests(setup.web, CONCURRENT_REQUESTS) as requests:
            start = self.warm_up()
            time.sleep(self.seconds)
        for percent in (50, 99):
            self.record(f"{key}_p{percent}_ms", 1000 * percentile(requests.since(start), percent))

    def requests(self) -> None:
        for name in self.each("causeway", "causeway-redundant", "direct-bbr", "envoy-bbr"):
            with self.started(name) as setup:
                self.network.impair(1)
                self.latencies(setup, f"{name}.requests")
                if name == "causeway":
                    with self.transfer(setup, "down"):
                        self.latencies(setup, f"{name}.requests_with_bulk")

    def first(self) -> None:
        for name in self.each("causeway"):
            with self.started(name, ManyEndpoints) as setup:
                for loss, clients in ((0, 1), (1, 3)):
                    self.network.impair(loss)
                    samples = [self.first_bytes(setup) for _ in range(clients)]
                    for kind in samples[0]:
                        times = [seconds for sample in samples for seconds in sample[kind]]
                        for percent in (50, 95):
                            took = 1000 * percentile(times, percent)
                            self.record(f"{name}.first_{kind}_{loss}_p{percent}_ms", took)

    def first_bytes(self, setup: ManyEndpoints) -> dict[str, list[float]]:
        def wait_for_peers(count: int) -> None:
            setup.wait_until(
                lambda: setup.metric(setup.client, "sidecar_peers_open") == count, f"{count} peers"
            )

        lazy = setup.add_client('preconnect = false\n[limits]\npeer-idle-timeout = "1s"\n')
        times = {"new": [first_byte_seconds(address) for address in lazy]}
        wait_for_peers(0)
        times["known"] = [first_byte_seconds(address) for address in lazy]
        declared = setup.add_client("")
        wait_for_peers(len(declared))
        return times | {"declared": [first_byte_seconds(address) for address in declared]}

    def blocked(self) -> None:
        for name in self.each("causeway"):
            with self.started(name) as setup:
                self.block_udp(
                    setup,
                    f"{name}.blocked_link",
                    self.network.udp_blocked_on_link(),
                    lambda: setup.metric(IAD.gateway, "tcp_fallback_sent_bytes_total", 7445),
                )
                self.block_udp(
                    setup,
                    f"{name}.blocked_sidecar",
                    self.network.udp_blocked_at(IAD.sidecar()),
                    lambda: setup.metric(IAD.sidecar(), "tcp_fallback_sent_bytes_total"),
                )

    def block_udp(
        self,
        setup: CausewayOverLink,
        key: str,
        blocked: AbstractContextManager[None],
        bytes_over_tcp: Callable[[], float],
    ) -> None:
        def is_back_on_udp() -> bool:
            before, start = bytes_over_tcp(), time.monotonic()
            time.sleep(0.25)
            # Probes continue over TCP for a while.
            return bytes_over_tcp() - before < 1e4 and transfer.mbit(start, time.monotonic()) > 1

        with self.transfer(setup, "up") as transfer:
            start = self.warm_up()
            with blocked:
                time.sleep(3)
                settled = time.monotonic()
                time.sleep(self.seconds)
                unblocked = time.monotonic()
            setup.wait_until(is_back_on_udp, "traffic returns to UDP", 60)
            end = time.monotonic()
        self.record(f"{key}_mbit", transfer.mbit(settled, unblocked))
        self.record(f"{key}_pause_ms", 1000 * longest_pause(transfer.times, start, end))
        self.record(f"{key}_return_s", end - unblocked)

    def failover(self) -> None:
        """Kills the busiest gateway of each cluster under a transfer and requests."""
        for name in self.each("causeway"):
            with self.started(name) as setup:
                for cluster in (IAD, PHX):
                    setup.add_gateway(cluster)
                with (
                    self.transfer(setup, "up") as transfer,
                    Requests(setup.web, CONCURRENT_REQUESTS) as requests,
                ):
                    for cluster in (IAD, PHX):
                        start = self.kill_busiest_gateway(setup, cluster)
                        end = self.warm_up()
                        key = f"{name}.kill_{cluster.name}"
                        pause = longest_pause(transfer.times, start, end)
                        self.record(f"{key}_pause_ms", 1000 * pause)
                        self.record(f"{key}_delay_ms", 1000 * max(requests.since(start)) - RTT_MS)

    def kill_busiest_gateway(self, setup: CausewayOverLink, cluster: mesh.Cluster) -> float:
        gateways = [setup[f"gateway-{cluster.name}{suffix}"] for suffix in ("", "-2")]
        before = {gateway: gateway.cpu() for gateway in gateways}
        start = self.warm_up()
        max(gateways, key=lambda gateway: gateway.cpu() - before[gateway]).kill()
        return start

    def slow(self) -> None:
        for name in self.each("causeway"):
            with self.started(name) as setup:
                pairs = [connect_both_ends(setup.iperf, self.listener) for _ in range(SLOW_READERS)]
                for client, server in pairs:
                    # Otherwise the kernel's buffers would take most of the data.
                    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
                    server.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
                with SlowReaders(pairs):
                    time.sleep(8)
                    mbit = self.goodput(self.transfer(setup, "down"))
                    memory = setup["sidecar-iad"].memory()["pss"]
                self.record(f"{name}.next_to_slow_mbit", mbit)
                self.record(f"{name}.slow_readers_mib", memory / 1024)


GROUPS = ("bulk", "far", "fairness", "requests", "first", "blocked", "failover", "slow")


def measure(
    arguments: argparse.Namespace,
    emulator: Path,
    binaries: dict[str, Path | None],
    workdir: str,
    rounds: list[dict[str, float]],
    failures: list[str],
) -> None:
    """Runs all rounds, and appends their results. The seed of a round is its number."""
    for number in range(1, arguments.runs + 1):
        with Network(emulator, workdir, number) as network:
            network.up()
            with network.inside("phx"):
                network.enter_context(backends.Web(workdir, "0.0.0.0")).up()
                listener = socket.create_server(("0.0.0.0", backends.IPERF_PORT), backlog=1024)
            one = Round(arguments, network, binaries, network.enter_context(listener))
            rounds.append(one.figures)
            for group in (group for group in GROUPS if group in arguments.only):
                print(f"run {number}/{arguments.runs}, seed {number}: {group}", file=sys.stderr)
                try:
                    one.run(group)
                except BenchError as error:
                    failures.append(f"{group}, run {number}: {error}")
                    print(f"error: {failures[-1]}", file=sys.stderr)
