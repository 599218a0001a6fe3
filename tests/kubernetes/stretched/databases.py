"""The test of each database. The clients' own records are the reference."""

import json
from collections.abc import Callable
from functools import partial
from itertools import product
from random import Random

from harness.tasks import StepFailed, concurrently, run, wait_for

from .sites import SITES, Site

ZONE = "data.svc.clusterset.local"
TWO_SITES = SITES[:2]


def deploy(database: str, sites: list[Site], replicas: int = 1) -> None:
    concurrently(lambda site: site.deploy(database), sites)
    for site in sites:
        for ordinal in range(replicas):
            site.wait_ready(f"{database}-{ordinal}")


def expect_writes(sites: list[Site], count: int = 10) -> None:
    def wait(site: Site) -> None:
        goal = len(site.acknowledged()) + count
        wait_for(f"the writes from {site.name} succeed", lambda: len(site.acknowledged()) >= goal)

    concurrently(wait, sites)


def start_writers(database: str, sites: list[Site]) -> None:
    concurrently(lambda site: site.start_writer(database), sites)
    concurrently(lambda site: site.wait_ready("writer"), sites)
    expect_writes(sites)


def expect_no_loss(database: str, sites: list[Site]) -> None:
    acknowledged = {key for site in sites for key in site.acknowledged()}
    stored = sites[0].execute("writer", "python", "-B", "/tests/client.py", database).split()
    if lost := acknowledged - set(stored):
        raise StepFailed(f"{database} lost {len(lost)} acknowledged writes, such as {min(lost)}")
    print(f"{database}: all {len(acknowledged)} acknowledged writes are stored")


def disrupt(database: str, term: Callable[[Site], int], random: Random) -> None:
    start_writers(database, SITES)
    before = concurrently(term, SITES)
    for site in random.sample(SITES, len(SITES)):
        for ordinal in random.sample(range(3), 2):
            site.kill_gateway(ordinal)
            expect_writes(SITES)
    if (after := concurrently(term, SITES)) != before:
        raise StepFailed(f"killed gateways have caused an election: terms {before}, then {after}")
    print(f"{database}: 6 gateways were killed, and the terms are still {after}")
    for site in random.sample(SITES, 2):
        site.replace(f"{database}-0")
        expect_writes(SITES)
        print(f"{database}: the member in {site.name} was replaced")
    alone, *others = random.sample(SITES, len(SITES))
    with alone.cut_off():
        expect_writes(others, 80)
    expect_writes(SITES)
    print(f"{database}: {alone.name} was cut off, and has returned")
    expect_no_loss(database, SITES)


def etcd(random: Random) -> None:
    def term(site: Site) -> int:
        [status] = json.loads(site.execute("etcd-0", "etcdctl", "endpoint", "status", "-wjson"))
        return int(status["Status"]["raftTerm"])

    # Each certificate has one name, which the peers compare with its source address.
    def create_certificate(site: Site) -> str:
        key = ["-newkey", "rsa:2048", "-nodes", "-keyout", str(site.node.disk / "etcd.key")]
        name = f"subjectAltName=DNS:etcd-0.{site.name}.etcd.{ZONE}"
        return run("openssl", "req", "-x509", *key, "-subj", f"/CN={site.name}", "-addext", name)

    certificates = concurrently(create_certificate, SITES)
    for site, own in zip(SITES, certificates):
        key = (site.node.disk / "etcd.key").read_text()
        files = {"tls.key": key, "tls.crt": own, "ca.crt": "".join(certificates)}
        site.apply("Secret", "etcd-peer", stringData=files)
    deploy("etcd", SITES)
    disrupt("etcd", term, random)


def kafka(random: Random) -> None:
    def term(site: Site) -> int:
        state = site.execute("kafka-0", "cat", "/data/log/__cluster_metadata-0/quorum-state")
        return int(json.loads(state)["leaderEpoch"])

    deploy("kafka", SITES)
    disrupt("kafka", term, random)


def mongodb(random: Random) -> None:
    deploy("mongodb", TWO_SITES, 2)
    names = [f"mongodb-{it}.{site.name}.mongodb.{ZONE}" for site in TWO_SITES for it in range(2)]
    config = {"_id": "rs", "members": [{"_id": at, "host": it} for at, it in enumerate(names)]}
    admin = "import pymongo; pymongo.MongoClient(directConnection=True).admin"
    SITES[0].execute("mongodb-0", "python", "-c", f"{admin}.command('replSetInitiate', {config})")
    start_writers("mongodb", TWO_SITES)
    for site in random.sample(TWO_SITES, 2):
        site.replace("mongodb-0")
        expect_writes(TWO_SITES)
    expect_no_loss("mongodb", TWO_SITES)


def valkey(_: Random) -> None:
    def call(command: str, site: Site = SITES[1], pod: str = "valkey-0") -> str:
        return " ".join(site.execute(pod, "valkey-cli", *command.split()).split())

    def primary() -> str:
        return call("-p 26379 sentinel get-master-addr-by-name main").split()[0]

    def knows_all(site: Site, pod: str) -> bool:
        return "slaves=3,sentinels=4" in call("-p 26379 info sentinel", site, pod)

    deploy("valkey", TWO_SITES, 2)
    for site in TWO_SITES:
        for pod in ("valkey-0", "valkey-1"):
            wait_for(f"{pod} in {site.name} knows all members", partial(knows_all, site, pod))
    first = primary()
    call(f"-h {first} set key before")
    wait_for("the replication", lambda: call("get key") == "before")
    call(f"-h {first} client pause 120000 all")
    wait_for("a failover", lambda: primary() != first)
    if (kept := call(f"-h {primary()} set key after get")) != "before":
        raise StepFailed(f"the new primary has answered {kept!r}")
    wait_for("the new replication", lambda: call("get key", SITES[0], "valkey-1") == "after")
    print(f"valkey: {primary()} has taken over")


def valkey_cluster(random: Random) -> None:
    members = list(product(TWO_SITES, ["valkey-cluster-0", "valkey-cluster-1"]))
    keys = [str(number) for number in range(40)]

    def for_each_key(site: Site, command: str) -> list[str]:
        script = f"for key in {' '.join(keys)}; do valkey-cli -c {command}; done"
        return site.execute("valkey-cluster-1", "sh", "-c", script).split()

    def has_all(site: Site) -> bool:
        return for_each_key(site, "get $key") == keys

    deploy("valkey-cluster", TWO_SITES, 2)
    names = [f"{pod}.valkey-cluster.data.at.{site.name}.mesh:6379" for site, pod in members]
    create = ["valkey-cli", "--cluster", "create", *names, "--cluster-yes"]
    SITES[0].execute("valkey-cluster-0", *create)
    wait_for("the writes", lambda: set(for_each_key(SITES[0], "set $key $key")) == {"OK"})
    random.choice(TWO_SITES).replace("valkey-cluster-0")
    for site in TWO_SITES:
        wait_for(f"{site.name} reads all shards", partial(has_all, site))
    print(f"valkey-cluster: both clusters read all {len(keys)} keys after a member was replaced")


def alertmanager(random: Random) -> None:
    members = list(product(TWO_SITES, ["alertmanager-0", "alertmanager-1"]))

    def metric(name: str) -> list[float]:
        """Its sum at each member."""
        sums = []
        for site, pod in members:
            lines = site.execute(pod, "wget", "-qO-", "http://127.0.0.1:9093/metrics").splitlines()
            series = (line for line in lines if line.startswith(f"alertmanager_cluster_{name}"))
            sums.append(sum(float(line.split()[-1]) for line in series))
        return sums

    def expect_cluster() -> None:
        wait_for("all know each other", lambda: set(metric("members")) == {len(members)})
        # only replies over UDP count
        goal = max(metric("pings_seconds_count")) + 15
        wait_for("the pings", lambda: min(metric("pings_seconds_count")) >= goal, 300)

    deploy("alertmanager", TWO_SITES, 2)
    expect_cluster()
    if any(left := metric("peers_left_total")):
        raise StepFailed(f"running members were declared dead: {left}")
    random.choice(TWO_SITES).replace("alertmanager-0")
    wait_for("the old member has left", lambda: sum(metric("peers_left_total")) >= len(members) - 1)
    expect_cluster()
    print("alertmanager: 4 members gossip, also after one was replaced")


TESTS: dict[str, Callable[[Random], None]] = {
    "etcd": etcd,
    "kafka": kafka,
    "mongodb": mongodb,
    "valkey": valkey,
    "valkey-cluster": valkey_cluster,
    "alertmanager": alertmanager,
}
