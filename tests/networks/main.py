"""Runs each scenario in its own network, mount and PID namespaces."""

import argparse
import os
import random
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

import cut_off
import denials
import federation
import generated
import members
import outage_calls
import path_choice
import sharing
import silence
import stalled
from system import Failure, run

TIMEOUT_SECONDS = 900
SCENARIOS = path_choice.SCENARIOS | federation.SCENARIOS | sharing.SCENARIOS | denials.SCENARIOS
SCENARIOS |= stalled.SCENARIOS | outage_calls.SCENARIOS | cut_off.SCENARIOS
SCENARIOS["members"] = members.test
SILENCE = "silence-"
UNTIMED = ("stable", "denial", "cut-off")
DENIALS = [*denials.SCENARIOS, *cut_off.SCENARIOS]
PASSED_VARIABLES = ("PATH", "CAUSEWAY_LOG", "SOCKET_BUFFERS")


def is_seed(scenario: str) -> bool:
    return scenario.removeprefix(SILENCE).isdigit()


def run_inside(scenario: str) -> int:
    run("mount -t tmpfs none /run")
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    try:
        if scenario.isdigit():
            generated.test(int(scenario))
        elif is_seed(scenario):
            silence.test(int(scenario.removeprefix(SILENCE)))
        else:
            SCENARIOS[scenario]()
    except Failure as failure:
        print(failure)
        return 1
    return 0


def run_isolated(scenario: str) -> bool:
    directory, began = tempfile.mkdtemp(prefix=f"causeway-network-{scenario}-"), time.monotonic()
    isolate = f"timeout -s KILL {TIMEOUT_SECONDS} unshare -mnpf --kill-child --mount-proc".split()
    done = subprocess.run(
        [*isolate, sys.executable, "-Bu", __file__, "--inside", scenario],
        cwd=directory,
        env={name: os.environ[name] for name in PASSED_VARIABLES if name in os.environ},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
    )
    has_passed = done.returncode == 0
    if has_passed:
        shutil.rmtree(directory)
    result = "ok" if has_passed else f"FAILED, logs in {directory}"
    heading = f"{scenario}: {result} ({time.monotonic() - began:.0f} s)"
    print("\n    ".join([heading, *done.stdout.splitlines()]))
    return has_passed


def main() -> int:
    names = ", ".join(name for name in SCENARIOS if name not in DENIALS)
    parser = argparse.ArgumentParser(prog="tests/networks/run")
    parser.add_argument("scenario", nargs="*", help=f"a seed, or one of {names} [default: paths]")
    parser.add_argument("--random", type=int, default=0, metavar="N", help="run N random seeds")
    parser.add_argument("--silence", type=int, default=0, metavar="N", help="run N random outages")
    parser.add_argument("--denials", action="store_true", help="run all denial scenarios")
    parser.add_argument("--jobs", type=int, default=3, help="seeds at the same time")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.inside:
        return run_inside(args.inside)
    for name in args.scenario:
        if not is_seed(name) and name not in SCENARIOS:
            parser.error(f"unknown scenario {name}, expected a seed or one of: {names}")
    seeds = [str(random.getrandbits(24)) for _ in range(args.random)]
    seeds += [f"{SILENCE}{random.getrandbits(24)}" for _ in range(args.silence)]
    named = args.scenario + (DENIALS if args.denials else [])
    scenarios = named + seeds or list(path_choice.SCENARIOS)
    # these compare rates, which other scenarios would disturb
    timed = [name for name in scenarios if not is_seed(name) and not name.startswith(UNTIMED)]
    others = [name for name in scenarios if name not in timed]
    failed = [name for name in timed if not run_isolated(name)]
    with ThreadPoolExecutor(args.jobs) as pool:
        failed += [name for name, ok in zip(others, pool.map(run_isolated, others)) if not ok]
    print(f"{len(scenarios) - len(failed)} of {len(scenarios)} scenarios passed")
    if failed:
        print("failed:", *failed)
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
