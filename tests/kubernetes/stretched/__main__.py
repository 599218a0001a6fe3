"""Starts and links the clusters, and runs the selected tests."""

import argparse
import sys
from itertools import combinations
from random import Random

from harness.cluster import SCRIPT
from harness.tasks import StepFailed, concurrently, run

from .databases import TESTS
from .sites import SITES, Site

LINKED = SITES[0].node.disk / "linked"


def start_clusters() -> None:
    concurrently(Site.start, SITES)
    for one, other in combinations(SITES, 2):
        contexts = ["--kube-context", one.name, "--peer-kube-context", other.name]
        run("causeway", "link", "create", *contexts)
    LINKED.touch()


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/kubernetes/databases")
    parser.add_argument("tests", nargs="*", default=list(TESTS), help=" ".join(TESTS))
    parser.add_argument("--keep", action="store_true", help="leave the clusters for the next run")
    parser.add_argument("--seed", type=int, default=Random().randrange(1 << 32))
    arguments = parser.parse_args()
    if unknown := set(arguments.tests) - set(TESTS):
        parser.error(f"unknown tests {unknown}, expected some of: {' '.join(TESTS)}")
    print(f"seed {arguments.seed}")
    try:
        if not LINKED.exists():
            start_clusters()
        for name in arguments.tests:
            concurrently(Site.clear, SITES)
            TESTS[name](Random(arguments.seed))
    except StepFailed as error:
        sys.exit(f"FAILED: {error}")
    finally:
        if not arguments.keep:
            concurrently(lambda site: run(SCRIPT, "down", site.name), SITES)
    print(f"{len(arguments.tests)} tests passed")


main()
