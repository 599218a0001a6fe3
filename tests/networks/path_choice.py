"""Measures which path a download takes, and how fast it moves to another."""

import time
from collections.abc import Callable
from functools import partial

from cluster import Cluster
from line import Line
from sites import APPLICATION, PORT, Site
from system import expect, run, wait_for
from traffic import Stream, call

MBIT = 20


class Download:
    """b sends to a. Transit through c is 20 ms longer than the direct line."""

    def __init__(self, alternatives: str, size: int = 1, mbit: int = MBIT, flags: str = "") -> None:
        sites = [Site("a", size, "NAT" if "NAT" in alternatives else "routed"), Site("b", size)]
        sites += [Site("c")] * ("transit" in alternatives)
        for site in sites:
            site.create()
        self.line = Line(sites[0], sites[1], mbit)
        self.spokes = [Line(site, hub, mbit, 30) for hub in sites[2:] for site in sites[:2]]
        if "tcp" not in alternatives:
            self.line.drop("meta l4proto tcp", "firewall")
        self.a, self.b, *hubs = (Cluster(it, flags.format(it.number)) for it in sites)
        self.a.accept(self.b, transit=True)
        for here, there in ((self.a, self.b), (self.b, self.a)):
            for hub in hubs:
                here.accept(hub, transit=True)
            here.start_sidecar(there.name, size)
        wait_for("the first call", partial(call, self.a.client))
        self.stream = Stream(self.a.client, is_bulk=True)
        self.wait_for_line("")

    def wait_for_line(self, match: str, seconds: float = 60) -> float:
        """Waits until most of the line's rate is UDP that matches, and returns how long it took."""

        def check() -> None:
            self.line.start_counting(f"udp length > 1000 {match}")
            rate = min(self.stream.observe(2), self.line.counted() * 4e-6)
            expect(rate > 0.7 * self.line.mbit, f"{rate:.1f} Mbit/s")

        began = time.monotonic()
        wait_for(f"the download takes the direct line {match}", check, seconds)
        return time.monotonic() - began

    def rate_after(self, fault: str) -> float:
        """The rate from 5 to 8 s after the fault."""
        self.line.inject(fault)
        self.stream.observe(5)
        return self.stream.observe(3)

    def moves(self) -> float:
        return sum(cluster.metric("link_path_moves_total") for cluster in (self.a, self.b))


def degraded(fault: str, alternative: str, mbit: int = MBIT) -> None:
    download = Download(alternative, mbit=mbit)
    rate = download.rate_after(fault)
    download.b.save_state("a")
    print(download.b.link("a")["path_choice"])
    # the first attempt to return must fail
    download.stream.observe(15)
    moves = download.b.metric('link_path_moves_total{cluster="a"}')
    download.line.repair()
    returned = download.wait_for_line("")
    blocked = download.rate_after("udp-blocked")
    print(f"{rate:.1f} Mbit/s after 5 s, {blocked:.1f} when blocked; back after {returned:.0f} s")
    expect(rate >= 0.8 * blocked > 0, "that is too slow")
    expect(moves == 1, f"{moves:.0f} moves during the fault")


def stable(queue_ms: int, loss: str) -> None:
    """The line is saturated. Another source port, TCP and transit are no faster."""
    download = Download("tcp, transit")
    for line in [download.line, *download.spokes]:
        line.configure(queue=MBIT * 125 * queue_ms, loss=loss)
    rate, moves = download.stream.observe(600), download.moves()
    print(f"{moves:.0f} moves in ten minutes at {rate:.1f} Mbit/s")
    expect(rate > 0.7 * MBIT, "the line is not saturated, so another path may be faster")
    expect(moves <= 1, "that is too often")


def mtu() -> None:
    download = Download("tcp")
    began = time.monotonic()
    rate, pause = download.rate_after("mtu"), download.stream.longest_pause(began)
    print(f"longest pause {pause:.2f} s, then {rate:.1f} Mbit/s")
    expect(pause < 2, "that is too long")


def preferred() -> None:
    """Each gateway's second address stands for a private line."""
    second = f"10.{{0}}.1.3:{PORT}"
    flags = f"--listen {second} --advertise link={second} --prefer-network 10.1.1.3/32"
    download, private = Download("", flags=flags), "ip daddr 10.1.1.3"
    download.wait_for_line(private, 5)
    for name, rule in (("cut", ""), ("30 % loss", "numgen random mod 100 < 30")):
        download.line.drop(f"{private} {rule}")
        left = download.wait_for_line("ip daddr 10.1.1.2", 10)
        download.line.repair()
        back = download.wait_for_line(private)
        print(f"{name}: on the backup within {left:.0f} s, and back within {back:.0f} s")


def zones() -> None:
    """Both sidecars are in the zone of the third gateway, which is then killed."""
    download = Download("tcp", size=3)
    for cluster in (download.a, download.b):
        site = cluster.site
        before = cluster.metric("overlay_cross_zone_bytes_total", APPLICATION)
        for index in site.gateways:
            run(f"ip -n {site.name} link set lan-{site.host(index)} group {1 + index // 3}")
        site.nft("flush chain ip test count")
        for group in (1, 2):
            site.rule("count", f'iifname "lan-{cluster.client}" oifgroup {group} counter')
            site.rule("count", f'oifname "lan-{cluster.client}" iifgroup {group} counter')
        download.stream.observe(5)
        counts = site.counters()
        share = sum(counts[2:]) / sum(counts)
        began = time.monotonic()
        cluster.processes[3].kill()
        download.stream.observe(3)
        # the transfer continues, so the metric lies between two readings of the counters
        least = sum(site.counters()[:2])
        metric = cluster.metric("overlay_cross_zone_bytes_total", APPLICATION) - before
        most, pause = sum(site.counters()[:2]), download.stream.longest_pause(began)
        print(f"{site.name}: {share:.1%} in the zone; pause of {pause:.2f} s without that gateway")
        expect(share >= 0.95, "that is too little")
        expect(0.9 * least < metric < 1.1 * most, f"counted {metric:.0f} of {least}-{most} bytes")


SCENARIOS: dict[str, Callable[[], None]] = {
    "stable-long-queue": partial(stable, 400, "0%"),
    "stable-lossy": partial(stable, 10, "2%"),
    **{f"{fault}-tcp": partial(degraded, fault, "tcp") for fault in ("loss", "policer")},
    **{
        f"{fault}-transit": partial(degraded, fault, "transit")
        for fault in ("loss", "policer", "shaper", "delay")
    },
    "loss-tcp-nat": partial(degraded, "loss", "tcp from behind NAT"),
    "shaper-transit-fast": partial(degraded, "shaper", "transit", 100),
    "mtu": mtu,
    "preferred": preferred,
    "zones": zones,
}
