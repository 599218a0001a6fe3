"""Temporary control groups that limit CPU time, with cgroup v1 or v2."""

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from processes import BenchError

MOUNT = Path("/sys/fs/cgroup")
V2 = (MOUNT / "cgroup.controllers").exists()
KUBERNETES_PERIOD_MS = 100


class Group:
    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def wrapper(self) -> list[str]:
        """A command prefix that starts a program in this group."""
        return ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(self.directory / "cgroup.procs")]

    def limit(self, millicores: int, period_ms: int = KUBERNETES_PERIOD_MS) -> None:
        quota_us, period_us = millicores * period_ms, period_ms * 1000
        if quota_us < 1000:
            raise BenchError(f"{millicores} millicores are under the minimum of 1 ms per period")
        if V2:
            self._write("cpu.max", f"{quota_us} {period_us}")
        else:
            self._write("cpu.cfs_period_us", str(period_us))
            self._write("cpu.cfs_quota_us", str(quota_us))

    def for_thread(self, thread: str) -> Group:
        """Moves one of this group's threads into its own group."""
        child = Group(self.directory / thread)
        child.directory.mkdir()
        if V2:
            child._write("cgroup.type", "threaded")
            self._write("cgroup.subtree_control", "+cpu")
        child._write("cgroup.threads" if V2 else "tasks", thread)
        return child

    def _write(self, name: str, value: str) -> None:
        try:
            (self.directory / name).write_text(value)
        except OSError as error:
            raise BenchError(
                f"cannot write {value} to {self.directory / name}: {error.strerror}; "
                "check that the cpu controller is enabled"
            ) from error


@contextmanager
def temporary() -> Iterator[Group]:
    """A new group. Its processes must exit before the context ends."""
    parent = MOUNT if V2 else MOUNT / "cpu"
    try:
        directory = Path(tempfile.mkdtemp(prefix="causeway-bench-", dir=parent))
    except OSError as error:
        raise BenchError(f"a CPU limit needs root and a writable {parent}: {error}") from error
    try:
        yield Group(directory)
    finally:
        for group in [*filter(Path.is_dir, directory.iterdir()), directory]:
            group.rmdir()
