"""What the server's sidecar does with each kind of caller."""

import ipaddress

from harness.cluster import CONTROL_PLANE, NODES, authority
from harness.namespace import UNMESHED, Namespace
from harness.pod import Pod
from harness.trial import Trial
from harness.workload import ANONYMOUS, DENIED, MESH


def access(test: Trial) -> None:
    """Pod addresses, second Services, `inbound: refuse` and rules for unmeshed callers."""
    ns = test.namespace()
    ns.service("db")
    ns.service("db-twin", clusterIP="None")
    db, friend, web = ns.pod("db", 2), ns.pod("friend", 1, account="friend"), ns.pod("web", 1)
    listed, other = ns.pod("listed", 3, labels=UNMESHED), ns.pod("other", 3, labels=UNMESHED)
    shut = ns.pod("shut", 2, annotations={"causeway.mesh/inbound": "refuse"})
    ns.wait_ready()
    refusing_pod(test, ns, shut, friend, web)
    datagrams(test, ns, db, friend, [web, other])

    test.eventually("unmeshed caller, no policy", lambda: other.outcomes("db"), ANONYMOUS)
    test.equal("its source address", other.call("db")[0].source, other.address)
    counters = [it for it in db.sidecar_metrics() if "plaintext" in it and not it.startswith("#")]
    test.equal("plaintext is counted", any(float(it.split()[-1]) for it in counters), True)

    ns.allow("db", "friend", {"cidr": str(ipaddress.ip_network(listed.address))})
    test.eventually("denied caller", lambda: web.outcomes("db"), DENIED)
    for url in ("db", db.at(), "db-twin:8080"):
        test.equal(f"allowed caller, {url}", friend.outcomes(url), MESH)
        test.equal(f"denied caller, {url}", web.outcomes(url), DENIED)
    for url in ("db", "db:90", db.at(), db.at(9090)):
        test.equal(f"caller in the CIDR, {url}", listed.outcomes(url), ANONYMOUS)
        test.equal(f"caller outside the CIDR reaches {url}", other.reaches(url), False)
    forged = {"X-Forwarded-Client-Cert": friend.call("db")[0].identity}
    for client, expected in ((listed, ANONYMOUS), (other, DENIED)):
        [call] = client.call("db", headers=forged)
        test.equal(f"{client.name} caller with an identity header", {call.outcome}, expected)

    test.equal("port of no Service", web.outcomes(friend.at()), MESH)
    ns.allow("*", "friend")
    what = "port of no Service with a policy for the namespace"
    test.eventually(f"{what}, denied caller", lambda: web.outcomes(friend.at()), DENIED)
    test.equal(f"{what}, unmeshed caller", other.outcomes(friend.at()), DENIED)
    test.equal(f"{what}, allowed caller", friend.outcomes(web.at()), MESH)


def refusing_pod(test: Trial, ns: Namespace, shut: Pod, friend: Pod, web: Pod) -> None:
    port = ns.service("shut", type="NodePort")["ports"][0]["nodePort"]
    ns.service("shut-twin", clusterIP="None")
    outside = test.host_client(CONTROL_PLANE)
    test.eventually("refusing pod, by name", lambda: web.outcomes("shut"), MESH)
    test.equal("refusing pod, by address", web.outcomes(shut.at()), MESH)
    ns.allow("shut", "friend")
    test.eventually("refusing pod, denied caller", lambda: web.outcomes("shut"), DENIED)
    test.eventually("its second Service", lambda: friend.outcomes("shut-twin:8080"), MESH)
    test.equal("its second Service, denied caller", web.outcomes("shut-twin:8080"), DENIED)
    ns.delete("AccessPolicy", "shut")
    test.eventually("refusing pod, policy deleted", lambda: web.outcomes("shut"), MESH)
    for node in NODES.values():
        url = authority(node.address, port)
        test.equal(f"refusing pod is reached through {node.name}", outside.reaches(url), False)


def datagrams(test: Trial, ns: Namespace, db: Pod, friend: Pod, clients: list[Pod]) -> None:
    ns.service("db-udp", ports=[{"port": 70, "targetPort": 8080, "protocol": "UDP"}])

    def answered() -> set[bool]:
        urls = ("udp://db-udp:70", f"udp://{db.at()}")
        return {not client.call(url, seconds=1)[0].error for client in clients for url in urls}

    test.eventually("UDP without a policy", answered, {True})
    ns.allow("db-udp", "friend")
    test.eventually("UDP of denied callers", answered, {False})
    test.eventually("UDP of an allowed caller", lambda: friend.call("udp://db-udp:70")[0].error, "")
    everyone = [{"action": "allow", "from": [{"cidr": "0.0.0.0/0"}, {"cidr": "::/0"}]}]
    ns.patch("AccessPolicy", "db-udp", spec={"rules": everyone})
    test.eventually("UDP that a rule allows from all addresses", answered, {True})
