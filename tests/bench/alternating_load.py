"""Loads several setups in short turns, so that changes of the machine's speed affect all alike."""

import signal
import subprocess
import time
from collections.abc import Sequence
from contextlib import ExitStack

import load
from paths import Path
from processes import die_with_parent

TURN_SECONDS = 0.1
CONNECTIONS = 64


def cpu_per_request(setups: Sequence[Path], seconds: int) -> list[float]:
    """The CPU time of each setup's processes per request, in µs. Each is loaded for `seconds`."""
    before = [_cpu(setup) for setup in setups]
    with ExitStack() as stack:
        # wrk's duration includes the time in which it is paused.
        clients = [_start_paused(stack, setup, seconds * len(setups)) for setup in setups]
        while any(client.poll() is None for client in clients):
            for client in clients:
                client.send_signal(signal.SIGCONT)
                time.sleep(TURN_SECONDS)
                client.send_signal(signal.SIGSTOP)
        outputs = [client.communicate()[0] for client in clients]
    requests = [load.wrk_result(setup, out)["requests"] for setup, out in zip(setups, outputs)]
    return [(_cpu(s) - cpu) * 1e6 / count for s, cpu, count in zip(setups, before, requests)]


def _cpu(setup: Path) -> float:
    return sum(setup.cpu().values())


def _start_paused(stack: ExitStack, setup: Path, seconds: int) -> subprocess.Popen[str]:
    client = subprocess.Popen(
        load.wrk_command(setup.web, CONNECTIONS, seconds, []),
        stdout=subprocess.PIPE,
        text=True,
        preexec_fn=die_with_parent,  # noqa: PLW1509
    )
    stack.enter_context(client)
    stack.callback(client.kill)
    client.send_signal(signal.SIGSTOP)
    return client
