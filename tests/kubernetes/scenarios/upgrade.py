"""The upgrade from earlier releases, and the switch to the production profile and new defaults."""

import dataclasses
import time

from harness.namespace import UNDER_LOAD, UNMESHED, Namespace
from harness.pod import Pod, is_ready
from harness.release import RELEASES, Release
from harness.tasks import wait_for
from harness.trial import Trial
from harness.workload import ANONYMOUS, DENIED, load_results


def start_load(ns: Namespace) -> None:
    """`orders` admits only the account `client`, and `catalog` has no policy."""
    for name in ("orders", "catalog"):
        ns.service(name)
        ns.deploy(name, 2)
    ns.allow("orders", "client")
    ns.wait_rolled_out()
    load = ["-load=http://orders/", "-load=http://orders:90/", "-load=http://catalog/"]
    ns.deploy("client", 1, account="client", args=[f"{it}client" for it in load])
    # This pod keeps the old sidecar until the end.
    ns.pod("old", 1, account="client", annotations=UNDER_LOAD, args=[f"{it}old" for it in load[:2]])
    ns.pod("plain", 3, labels=UNMESHED, args=["-load=http://catalog/plain"])
    ns.wait_rolled_out()
    ns.wait_ready()


def expect_dry_run(test: Trial, plain: Pod) -> None:
    def is_reported() -> bool:
        lines = test.release.causeway("policy", "report").splitlines()
        return any(f"orders.{plain.namespace}" in it and plain.address in it for it in lines)

    test.equal("unmeshed caller without the profile", plain.outcomes("orders", 20), ANONYMOUS)
    test.eventually("`policy report` lists it", is_reported, True)
    findings = test.release.causeway("check")
    test.record(findings)
    test.equal("`check` recommends the profile", "profile=production" in findings, True)


def upgrade(test: Trial) -> None:
    """No call of an allowed client fails during `helm upgrade` and the switch of the profile."""
    upgrade_from(test, Release.previous(RELEASES[-1]), "--set=profile=default")


def upgrade_oldest(test: Trial) -> None:
    """The same for the first release with a chart, which has no profiles."""
    upgrade_from(test, Release.previous(RELEASES[0]))


def expect_defaults(test: Trial, value: str) -> None:
    def is_used() -> bool:
        return f"the cluster uses {value}" in test.release.causeway("check")

    test.eventually(f"the cluster has the defaults {value}", is_used, True)


def upgrade_from(test: Trial, previous: Release, *values: str) -> None:
    dataclasses.replace(previous, values=values).install()
    test.release.load_image()
    ns = test.namespace()
    start_load(ns)
    began, plain = time.time(), Pod(ns.name, "plain")
    test.note("upgrading the chart")
    test.release.upgrade()
    # In this order, new sidecars call old ones, and old ones call new ones.
    for deployments in (["client"], ["orders", "catalog"]):
        test.note(f"restarting {deployments}")
        ns.restart(*deployments)
    expect_dry_run(test, plain)
    expect_defaults(test, "0.2")
    test.note("switching the profile and the new defaults on")
    test.release.upgrade("--set=profile=production", "--set=defaults=0.3", *test.release.values)
    expect_defaults(test, "0.3")
    test.release.mark_installed()
    test.note("restarting all")
    ns.restart("client", "orders", "catalog")
    wait_for("the replaced pods have ended", lambda: all(map(is_ready, ns.all("Pod"))))
    test.equal("unmeshed caller with the profile", plain.outcomes("orders"), DENIED)

    calls = [call for call in load_results(ns.directory) if call.started >= began]
    test.note_failures("allowed clients", calls)
    test.equal("failed calls", sum(not call.served for call in calls), 0)
    recent = {call.path for call in calls if call.served and call.started > time.time() - 5}
    test.equal("clients that called until the end", recent, {"/client", "/old", "/plain"})
