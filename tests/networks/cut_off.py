"""A server loses its gateways, and later its client. Plain TCP and the direct path still work."""

import json
import time
from collections.abc import Callable
from functools import partial
from itertools import product

from cluster import Cluster
from denials import CHANGES, POLICY
from outage_calls import RESPONSE, serve
from silence import NEIGHBOR
from sites import APPLICATION, Site
from system import expect, wait_for
from traffic import SERVER_PORT, SIDECAR, connect

CALL_SECONDS = 1
# longer than a session with a gateway survives
OUTAGE_SECONDS = 15
# a more recent policy may not have reached the server
POLICY_SECONDS = 10
ALLOWING_POLICY = POLICY.replace("deny", "allow")


def is_served(host: str, server: tuple[str, int] = SIDECAR, path: bytes = b"/") -> bool:
    try:
        with connect(host, CALL_SECONDS, server) as connection:
            connection.sendall(b"POST %b HTTP/1.1\r\nHost: app\r\nContent-Length: 0\r\n\r\n" % path)
            return connection.recv(4096).startswith(RESPONSE.partition(b"\r\n")[0])
    except (TimeoutError, ConnectionError):
        return False


def cut(site: Site, index: int) -> None:
    for gateway in site.gateways:
        for one, other in ((index, gateway), (gateway, index)):
            site.rule("fault", f"ip saddr {site.private(one)} ip daddr {site.private(other)} drop")


def end_lease(cluster: Cluster, index: int) -> None:
    def count() -> int:
        return len(json.loads(cluster.command("workloads -o json")))

    before = count()
    cut(cluster.site, index)
    wait_for("the lease ends", lambda: expect(count() < before, "the sidecar is still listed"))


def expect_served(host: str, site: Site, seconds: float) -> None:
    until = time.monotonic() + seconds
    while time.monotonic() < until:
        expect(is_served(host, (site.private(APPLICATION), SERVER_PORT)), "plain TCP has failed")
        expect(is_served(host), f"a call has failed with {until - time.monotonic():.1f} s left")
        # the connection is idle in between
        time.sleep(0.7)


def test(protocol: str, event: str) -> None:
    site = Site("a")
    site.create()
    site.create_host(NEIGHBOR)
    cluster, client = Cluster(site, "--defaults 0.3"), site.host(NEIGHBOR)
    paths: list[bytes] = []
    serve(cluster.client, paths)
    cluster.start_server(protocol)
    cluster.start_client(NEIGHBOR, "a")
    if event == "earlier-policy":
        cluster.command("apply -f -", ALLOWING_POLICY)
    wait_for("a first call", lambda: expect(is_served(client), "it has failed"))
    expect_served(client, site, POLICY_SECONDS if event == "earlier-policy" else 2)

    end_lease(cluster, APPLICATION)
    if event not in CHANGES:
        expect_served(client, site, OUTAGE_SECONDS / 2)
        cut(site, NEIGHBOR)
        expect_served(client, site, OUTAGE_SECONDS)
        return
    expect_served(client, site, 2)
    cluster.command(CHANGES[event], POLICY)
    wait_for("the denial", lambda: expect(not is_served(client), "it is served"), 1)
    cut(site, NEIGHBOR)
    # an earlier call may still be on its way to the application
    served = [is_served(client, path=b"/denied") for _ in range(3)]
    expect(not any(served), "a denied call was served")
    expect(b"/denied" not in paths, "the application has received a denied call")


EVENTS = ["nothing", "earlier-policy", "policy", "server", "client"]
SCENARIOS: dict[str, Callable[[], None]] = {
    f"cut-off-{protocol}-{event}": partial(test, protocol, event)
    for protocol, event in product(["opaque", "http"], EVENTS)
}
