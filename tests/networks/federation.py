"""A federation whose members a and b are behind NAT, and whose admitter c is reachable."""

import json
import time
from collections.abc import Callable
from functools import partial

from cluster import Cluster
from line import Line
from sites import Site
from system import Failure, expect, wait_for
from traffic import call

MBIT = 8


def expect_members(cluster: Cluster, names: str) -> None:
    expected = {name: "self" if name == cluster.name else "up" for name in names}
    for index in cluster.site.gateways:
        listed = json.loads(cluster.command("federation list -o json", gateway=index))
        states = {member["cluster"]: member["state"] for member in listed["members"]}
        expect(states == expected, f"{cluster.site.host(index)} lists {states}")


def expect_no_call(cluster: Cluster) -> None:
    try:
        call(cluster.client)
    except (Failure, OSError):
        return
    raise Failure(f"a call from {cluster.name} succeeds")


def expect_healthy(cluster: Cluster) -> None:
    causes = cluster.causes(1)
    expect(not causes, f"{cluster.name} reports {causes}")


def test(sites: list[Site]) -> None:
    for site in sites:
        site.create()
    lines = [Line(sites[first], sites[second], MBIT) for first, second in [(0, 1), (0, 2), (1, 2)]]
    expect(not lines[0].connections(), "a and b can reach each other")
    a, b, c = clusters = [Cluster(site) for site in sites]
    for cluster, peer in zip(clusters, "baa"):
        cluster.start_sidecar(peer)
    c.command("federation create --existing-exports share")
    invitation, began = c.command("federation invite --uses 2"), time.monotonic()
    for cluster in (a, b):
        cluster.command("federation join - --existing-exports share", invitation)
    for cluster in clusters:
        wait_for("all links are up", partial(expect_members, cluster, "abc"))
        wait_for(f"{cluster.name} calls", partial(call, cluster.client, 20))
    print(f"calls work after {time.monotonic() - began:.1f} s; a to b via {a.link('b')['via']}")
    for cluster in (a, b):
        wait_for("nothing is reported", partial(expect_healthy, cluster), 45)

    c.command("federation remove b")
    wait_for("a drops b", partial(expect_members, a, "ac"), 5)
    expect_no_call(b)
    call(c.client)


SCENARIOS: dict[str, Callable[[], None]] = {
    "federation-nat": partial(test, [Site("a", 1, "NAT"), Site("b", 1, "NAT"), Site("c")]),
    "federation-symmetric-nat": partial(
        test, [Site("a", 2, "symmetric NAT"), Site("b", 2, "firewall"), Site("c", 2, "1:1 NAT")]
    ),
}
