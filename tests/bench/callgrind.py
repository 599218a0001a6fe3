"""Counts the instructions and allocations of a running process with Valgrind's callgrind."""

import re
import subprocess
from functools import cached_property
from pathlib import Path

from processes import BenchError, Process

ALLOCATORS = {"malloc", "calloc", "realloc", "posix_memalign", "aligned_alloc", "memalign"}


class Profile:
    """The work between two dumps."""

    def __init__(self, file: Path, seconds: float) -> None:
        self.file, self.seconds = file, seconds

    @cached_property
    def counts(self) -> dict[str, int]:
        return _counts(self.file)

    def save(self, target: Path) -> None:
        target.parent.mkdir(parents=True, exist_ok=True)
        # callgrind_annotate would count a call from before the window as its caller's own cost.
        target.write_bytes(self.file.read_bytes().replace(b"\ncalls=0 ", b"\ncalls=1 "))


def wrapper(directory: Path) -> list[str]:
    """The command prefix. Profiles go to `directory`, which must also have the process's log."""
    return [
        *("valgrind", "--quiet", "--tool=callgrind", "--fair-sched=yes", "--compress-strings=no"),
        f"--callgrind-out-file={directory}/callgrind.%p",
        f"--vgdb-prefix={directory}/vgdb",
    ]


def dump(process: Process) -> Profile:
    """Writes the profile since the previous dump."""
    directory = process.log.parent
    argv = ["vgdb", f"--vgdb-prefix={directory}/vgdb", f"--pid={process.pid}", "dump"]
    try:
        subprocess.run(argv, capture_output=True, text=True, timeout=60, check=True)
    except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
        raise BenchError(f"no profile of {process.name}: {error} {error.stderr!s}") from error
    files = sorted(directory.glob(f"callgrind.{process.pid}.*"), key=lambda f: int(f.suffix[1:]))
    times = [file.stat().st_mtime for file in files[-2:]]
    return Profile(files[-1], times[-1] - times[0])


def _counts(profile: Path) -> dict[str, int]:
    instructions = allocations = 0
    caller = callee = ""
    for line in profile.read_text(errors="replace").splitlines():
        if line.startswith("fn="):
            caller = _function(line)
        elif line.startswith("cfn="):
            callee = _function(line)
        elif line.startswith("calls=") and callee in ALLOCATORS and caller not in ALLOCATORS:
            allocations += int(line.removeprefix("calls=").split()[0])
        elif line.startswith("totals:"):
            instructions = int(line.split()[1])
    if not instructions or not allocations:
        raise BenchError(
            f"the profile has {instructions} instructions and {allocations} allocations: "
            "the binary must use the allocator of a dynamically linked C library"
        )
    return {"instructions": instructions, "allocations": allocations}


def _function(line: str) -> str:
    """The name without its symbol version and recursion depth."""
    return re.split("[=@']", line)[1]
