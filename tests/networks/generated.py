"""A random topology with a random fault between the clusters a and b. c may offer transit."""

import random
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from cluster import Cluster
from line import Line
from sites import HIDDEN, LISTENERS, REACHABLE, Site
from system import Failure, expect, wait_for
from traffic import BLOCK, Stream, call

MBIT = 8
Connections = list[tuple[Site, Site, str]]


def random_site(rng: random.Random, name: str, accesses: list[str]) -> Site:
    access = rng.choice(accesses)
    size = rng.choice([2, 3] if "balancer" in access else [1, 1, 2, 3])
    return Site(name, size, access, rng.choice(LISTENERS))


def possible_faults(protocols: set[str], has_transit: bool) -> dict[str, set[str]]:
    """The faults that leave a connection, each with the causes that `diagnose` must list."""
    faults: dict[str, set[str]] = {}
    if "udp" in protocols:
        faults = {"mtu": set(), "loss": {"packet-loss"}}
    if protocols and has_transit:
        faults["cut"] = {"direct-path-down"}
    if "udp" in protocols and has_transit:
        faults |= {"delay": {"slow-path"}, "shaper": {"throttled-path"}}
    if "udp" in protocols and ("tcp" in protocols or has_transit):
        faults |= {"policer": {"throttled-path"}, "large-udp-dropped": {"mtu-too-small"}}
        faults["udp-blocked"] = {"udp-blocked" if "tcp" in protocols else "direct-path-down"}
    return faults or {"none": initial_causes(protocols)}


def initial_causes(protocols: set[str]) -> set[str]:
    return {"udp-blocked"} if protocols == {"tcp"} else set()


def test(seed: int) -> None:
    rng = random.Random(seed)
    sites = [random_site(rng, name, REACHABLE + HIDDEN) for name in "ab"]
    sites += [random_site(rng, "c", REACHABLE)] * (rng.random() < 0.5)
    blocked = rng.choices(["", "tcp", "udp", "tcp, udp"], [12, 5, 2, 1])[0]
    print(*sites, f"blocked: {blocked or 'nothing'}", sep="; ")
    for site in sites:
        site.create()
    direct = Line(sites[0], sites[1], MBIT)
    spokes = [Line(site, hub, MBIT, 30) for hub in sites[2:] for site in sites[:2]]
    if blocked:
        direct.drop(f"meta l4proto {{ {blocked} }}", "firewall")
    connections = direct.connections()
    with ThreadPoolExecutor() as pool:
        a, b, *hubs = pool.map(Cluster, sites)
    if not connections and not hubs:
        return expect_no_link(a, b)
    link(rng, [a, b], hubs, connections)
    protocols = {protocol for *_, protocol in connections}
    fault, causes = rng.choice(list(possible_faults(protocols, bool(spokes)).items()))
    print(f"direct: {', '.join(sorted(protocols)) or 'none'}; fault: {fault}")
    try:
        expect_working([a, b], direct, protocols)
        expect_survival([a, b], direct, fault, causes)
    finally:
        a.save_state("b")
        b.save_state("a")


def expect_no_link(a: Cluster, b: Cluster) -> None:
    try:
        a.accept(b)
    except Failure as error:
        print("no connection is possible")
        return expect("reason: link-unreachable" in str(error), str(error))
    raise Failure("the clusters were linked without a connection")


def link(
    rng: random.Random, pair: list[Cluster], hubs: list[Cluster], connections: Connections
) -> None:
    for hub in hubs:
        for cluster in pair:
            cluster.accept(hub, transit=True)
    for here, there in (pair, pair[::-1]):
        here.start_sidecar(there.name, rng.choice(here.site.gateways))
    for cluster in pair * len(hubs):
        for index in cluster.site.gateways:
            wait_for("a transit route", partial(expect_transit_route, cluster, index))
    dialer = rng.choice(connections)[0] if connections else pair[0].site
    inviter, accepter = sorted(pair, key=lambda cluster: cluster.site == dialer)
    accepter.accept(inviter)


def expect_transit_route(cluster: Cluster, index: int) -> None:
    expect(cluster.metric("transit_clusters", index), f"{cluster.site.host(index)} has none")


def expect_working(pair: list[Cluster], direct: Line, protocols: set[str]) -> None:
    for here, there in (pair, pair[::-1]):
        for index in here.site.gateways:
            wait_for("the link works", partial(expect_import, here, index, there.name))
        wait_for("the first call", partial(call, here.client))
    wait_for("the first diagnosis", partial(expect_causes, pair, initial_causes(protocols)), 45)
    direct.start_counting("udp length > 1000")
    for cluster in pair:
        call(cluster.client, 50)
    share = direct.counted() / (100 * len(BLOCK))
    expect(share > 0.7 or "udp" not in protocols, f"only {share:.0%} took UDP on the direct line")


def expect_import(cluster: Cluster, index: int, peer: str) -> None:
    info = cluster.link(peer, index)
    seen = (info["state"], info["imports"])
    expect(seen == ("up", 1), f"state and imports of {cluster.site.host(index)}: {seen}")


def expect_causes(pair: list[Cluster], expected: set[str]) -> None:
    """A rate limit shows only under load. Behind a load balancer, replies may follow the peer's
    traffic to a gateway without a UDP path, and then only the peer can see the limit."""
    has_named = False
    for cluster in pair:
        may_miss = expected == {"throttled-path"} and "balancer" in cluster.site.access
        for index in cluster.site.gateways:
            seen = cluster.causes(index) - {"full-link"}  # downloads fill the line
            has_named |= seen == expected
            is_right = seen == expected or may_miss and not seen
            expect(is_right, f"{cluster.site.host(index)} reports {seen}, not {expected}")
    expect(has_named, f"no gateway reports {expected}")


def expect_survival(pair: list[Cluster], direct: Line, fault: str, causes: set[str]) -> None:
    is_bulk = fault in ("mtu", "policer", "shaper")
    streams = [Stream(cluster.client, is_bulk) for cluster in pair]
    for stream in streams:
        stream.wait_for_blocks(200 if is_bulk else 3)
    direct.inject(fault)
    began = time.monotonic()
    wait_for("the fault is named", partial(expect_causes, pair, causes), 60)
    named = time.monotonic() - began
    for cluster, stream in zip(pair, streams):
        stream.wait_for_blocks(200 if is_bulk else 3)
        for _ in range(3):
            call(cluster.client)
    pause = max(stream.longest_pause(began) for stream in streams)
    print(f"diagnosed after {named:.0f} s; longest pause {pause:.1f} s")
