"""Checks for the required tools, and describes the machine for the report."""

import os
import platform
import shutil
import subprocess
import sys
import time
from datetime import UTC, datetime
from pathlib import Path

from processes import BenchError

# Maps each program to its Debian package.
TOOLS = {
    "iperf3": "iperf3",
    "wrk": "wrk",
    "nginx": "nginx-light",
    "openssl": "openssl",
    "ip": "iproute2",
    "nft": "nftables",
}


def require_tools(install: bool, tools: dict[str, str] = TOOLS) -> None:
    """Fails if a tool is missing. With `install`, first tries to install it, which needs root."""
    missing = _missing(tools)
    if missing and install:
        apt = ["apt-get", "install", "-y", "-qq", "--no-install-recommends", *missing]
        print(f"installing {', '.join(missing)}", file=sys.stderr)
        subprocess.run(["apt-get", "update", "-qq"], stdout=sys.stderr, check=False)
        subprocess.run(
            apt,
            stdout=sys.stderr,
            env={**os.environ, "DEBIAN_FRONTEND": "noninteractive"},
            check=False,
        )
        missing = _missing(tools)
    if missing:
        packages = " ".join(missing)
        raise BenchError(
            f"missing programs; install them with `apt-get install {packages}`, "
            "or run with --install as root"
        )


def _missing(tools: dict[str, str]) -> list[str]:
    # Debian keeps nginx in /usr/sbin, which an ordinary user's PATH may lack.
    if "/usr/sbin" not in os.environ["PATH"].split(":"):
        os.environ["PATH"] += ":/usr/sbin"
    return [package for program, package in tools.items() if shutil.which(program) is None]


def undisturbed(measure, stolen, attempts):
    """Returns the result of `measure()` and the share of CPU time that the hypervisor stole.

    Repeats the measurement while that share exceeds `stolen`, up to `attempts` in total, and
    returns the attempt with the lowest share. The measured values do not affect the choice.
    """
    best = None
    for _ in range(attempts):
        before = _cpu_times()
        figures = measure()
        total, taken = (now - then for now, then in zip(_cpu_times(), before))
        share = taken / max(total, 1)
        if best is None or share < best[1]:
            best = figures, share
        if share <= stolen:
            break
    return best


def _cpu_times():
    """Returns (total, stolen) in ticks since boot; see proc_stat(5)."""
    times = [int(field) for field in Path("/proc/stat").read_text().split("\n", 1)[0].split()[1:9]]
    return sum(times), times[7]


def _busy_share() -> float:
    """The share of all cores that is in use now. The load average would include the last run."""
    began, idle = time.monotonic(), _idle_seconds()
    time.sleep(1)
    return max(0, 1 - (_idle_seconds() - idle) / (time.monotonic() - began) / (os.cpu_count() or 1))


def _idle_seconds() -> float:
    return float(Path("/proc/uptime").read_text().split()[1])


def describe(arguments, versions):
    """Describes the conditions of the run, for interpreting the results."""
    busy = _busy_share()
    facts = {
        "date": datetime.now(UTC).strftime("%Y-%m-%d %H:%M UTC"),
        "machine": (
            f"{_cpu_model()}, {os.cpu_count()} cores, {_memory_gib():.0f} GiB, "
            f"Linux {platform.release()}"
        ),
        "kernel": ", ".join(f"{key.rpartition('.')[2]} {_sysctl(key)}" for key in _SYSCTLS),
        "versions": ", ".join(f"{name} {version}" for name, version in versions.items()),
        "run": arguments,
        "CPU in use before the run": f"{busy:.0%}",
    }
    if busy > 0.1:
        facts["caution"] = (
            "the machine was busy: only the ratios are meaningful, and they may be inaccurate"
        )
    return facts


_SYSCTLS = ("net.ipv4.tcp_congestion_control", "net.core.rmem_max", "net.core.wmem_max")


def _sysctl(key):
    try:
        return Path("/proc/sys", *key.split(".")).read_text().strip()
    except OSError:
        return "?"


def _cpu_model():
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    return next(
        (line.split(":", 1)[1].strip() for line in lines if line.startswith("model name")),
        platform.machine(),
    )


def _memory_gib():
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
