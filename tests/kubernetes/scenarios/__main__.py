"""Selects and runs the tests."""

import argparse
import sys
import time
import traceback
from collections.abc import Callable

from harness.api import ApiError
from harness.cluster import NAME, NODES, SCRIPT, api
from harness.namespace import Namespace
from harness.release import RELEASES, Release
from harness.tasks import StepFailed, concurrently, run
from harness.trial import LABEL, Trial

from . import access, applications, changes, network_policies, outages, pods, services, teams
from .disruptions import disruptions
from .matrix import matrix
from .upgrade import upgrade, upgrade_oldest

Test = Callable[[Trial], None]
# These only affect their own namespaces. The longest ones come first.
CONCURRENT: list[Test] = [
    services.services,
    outages.gateways_lost,
    applications.prometheus,
    applications.traefik,
    applications.redis,
    network_policies.network_policy,
    access.access,
    outages.late_service,
    pods.probes,
    pods.settings,
    pods.identity,
    pods.invalid_settings,
]
EXCLUSIVE: list[Test] = [
    # Its health check fails after one second, which a busy machine exceeds.
    applications.etcd,
    matrix,
    services.ip_reuse,
    network_policies.default_deny,
    outages.busy_gateways,
    outages.missed_injection,
    outages.drain,
    outages.restart_with_one_down,
    outages.stopped_sidecar,
    outages.state_secret,
    outages.large_backup,
    changes.changes,
    teams.noisy_namespace,
    disruptions,
]
# These come first, because the others can use the installation that they leave.
UPGRADES: list[list[Test]] = [[upgrade_oldest], [upgrade]]
GROUPS: list[list[Test]] = [*UPGRADES, CONCURRENT, *([test] for test in EXCLUSIVE)]
TESTS = {test.__name__: test for group in GROUPS for test in group}


def parse_arguments() -> argparse.Namespace:
    lines = [f"  {name}\n      {str(it.__doc__).splitlines()[0]}" for name, it in TESTS.items()]
    parser = argparse.ArgumentParser(
        prog="tests/kubernetes/production",
        epilog="\n".join(["tests:", *lines]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("tests", nargs="*", metavar="TEST[/CASE]", help="default: all but disruptions")
    add("--keep", action="store_true", help="leave the cluster running")
    add("--keep-pods", action="store_true", help="also leave the pods of the last tests")
    add("--previous", action="store_true", help=f"test {RELEASES[0]}, which fails most tests")
    add("--jobs", type=int, default=3, help="the number of concurrent tests (default: 3)")
    arguments = parser.parse_args()
    arguments.tests = arguments.tests or [name for name in TESTS if name != "disruptions"]
    if unknown := {it.split("/")[0] for it in arguments.tests} - set(TESTS):
        parser.error(f"unknown tests {unknown}, expected some of: {' '.join(TESTS)}")
    return arguments


def delete_namespaces(selector: str) -> None:
    found = api().call("GET", f"/api/v1/namespaces?labelSelector={selector}")["items"]
    for item in found:
        if "deletionTimestamp" not in item["metadata"]:
            namespace = Namespace(item["metadata"]["name"])
            api().call("DELETE", f"/api/v1/namespaces/{namespace.name}")
            # The namespace controller would wait for 5 s, and then for the grace periods.
            api().call("DELETE", namespace.path("Pod"), {"gracePeriodSeconds": 1})


def run_test(name: str, release: Release, arguments: argparse.Namespace) -> Trial:
    cases = [it.split("/")[1] for it in arguments.tests if it.startswith(f"{name}/")]
    trial, began = Trial(name, release, cases), time.monotonic()
    try:
        with trial.cleanup:
            TESTS[name](trial)
    except (StepFailed, ApiError, OSError, LookupError, ValueError) as error:
        trial.record(traceback.format_exc())
        trial.fail(f"and stopped: {error!r}")
    if trial.failed:
        trial.save_diagnostics()
    if not arguments.keep_pods:
        delete_namespaces(f"{LABEL}={name}")
    trial.note(f"{'FAILED' if trial.failed else 'passed'} in {time.monotonic() - began:.0f} s")
    return trial


def run_group(names: list[str], release: Release, arguments: argparse.Namespace) -> list[Trial]:
    delete_namespaces(LABEL)
    if [TESTS[name] for name in names] not in UPGRADES:
        release.install()
    return concurrently(lambda name: run_test(name, release, arguments), names, arguments.jobs)


def main() -> None:
    arguments, began = parse_arguments(), time.monotonic()
    release = Release.previous(RELEASES[0]) if arguments.previous else Release.current()
    selected, trials = {it.split("/")[0] for it in arguments.tests}, []
    try:
        run("env", f"NODES={len(NODES)}", SCRIPT, "up", NAME)
        for group in GROUPS:
            if names := [test.__name__ for test in group if test.__name__ in selected]:
                trials += run_group(names, release, arguments)
    finally:
        if not arguments.keep and not arguments.keep_pods:
            run(SCRIPT, "down", NAME)
    failed = [trial.name for trial in trials if trial.failed]
    seconds = time.monotonic() - began
    print(f"{len(trials) - len(failed)} of {len(trials)} tests passed in {seconds:.0f} s")
    if failed:
        sys.exit(f"failed: {' '.join(failed)}")


main()
