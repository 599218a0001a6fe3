"""Runs an application and its client: PROTOCOL PARTY MISBEHAVIOUR PERCENT SEED.

It prints the application's address and reads the one to call, makes some good calls and prints
their number. From the next input line to the end of input, PERCENT of its calls misbehave. Then it
prints how many of all calls worked, and their number.
"""

import os
import random
import select
import sys
from concurrent.futures import ThreadPoolExecutor

import applications
from clients import call

CALLS_PER_SECOND = 10


def main():
    protocol, party, misbehaviour, percent, seed = sys.argv[1:]
    generator = random.Random(seed)
    good = ("work" if party == "client" else "ok", None, 10)
    bad = {
        "client": ("work", misbehaviour, 10),
        "application": (misbehaviour, None, 10 if misbehaviour == "slow" else 0.8),
    }.get(party, ("ok", None, 2))
    print(f"127.0.0.1:{applications.start(protocol, bad[0], '127.0.0.1')}", flush=True)
    host, port = input().split(":")
    address = (host, int(port))
    results = [call(protocol, address, *good) for _ in range(5 if party == "client" else 30)]
    assert all(results), results
    print(len(results), flush=True)
    input()
    pool, calls = ThreadPoolExecutor(100), []
    while not select.select([sys.stdin], [], [], generator.expovariate(CALLS_PER_SECOND))[0]:
        is_bad = generator.randrange(100) < int(percent)
        calls.append(pool.submit(call, protocol, address, *(bad if is_bad else good)))
    results += [future.result() for future in calls]
    print(sum(results), len(results), flush=True)
    # hung handlers are not waited for
    os._exit(0)


main()
