"""Manages child processes: startup, CPU and memory from /proc, logs, and cleanup.

Each child has its own process group and exits with this script, even if the script is killed.
"""

import contextlib
import ctypes
import os
import resource
import signal
import socket
import subprocess
import time
from pathlib import Path

TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
PR_SET_PDEATHSIG = 1
_libc = ctypes.CDLL(None, use_errno=True)


class BenchError(Exception):
    """An error for the user: what failed, with which value, and what to try."""


class Process:
    """A child and its log file. `cpu` and `memory` read /proc, so it must not fork workers.

    The scheduler divides time equally between sessions, whatever the priorities within them.
    """

    def __init__(self, name, argv, workdir, env=None, new_session=True):
        self.name = name
        self.log = Path(workdir) / f"{name}.log"
        with open(self.log, "ab") as log:
            self._child = subprocess.Popen(
                [str(a) for a in argv],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                env={**os.environ, **(env or {})},
                start_new_session=new_session,
                preexec_fn=die_with_parent if new_session else _start_group,  # noqa: PLW1509
            )
        self.pid = self._child.pid

    def running(self):
        return self._child.poll() is None

    def cpu(self):
        """User and system time in seconds, including threads that have exited."""
        # The command name may contain spaces, so count fields from the last closing parenthesis.
        fields = self._proc("stat").rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / TICKS_PER_SECOND

    def thread_cpu(self):
        """The CPU seconds of each running thread, to the nanosecond."""
        times = {}
        for thread in Path(f"/proc/{self._child.pid}/task").glob("*"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                times[thread.name] = int((thread / "schedstat").read_text().split()[0]) / 1e9
        return times

    def thread_names(self) -> dict[str, str]:
        names = {}
        for thread in Path(f"/proc/{self.pid}/task").glob("*"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                names[thread.name] = (thread / "comm").read_text().strip()
        return names

    def memory(self):
        """Memory in KiB: `pss` with this process's share of the binary's pages, `anon` without."""
        sizes = dict(line.split()[:2] for line in self._proc("smaps_rollup").splitlines())
        return {"pss": int(sizes["Pss:"]), "anon": int(sizes["Anonymous:"])}

    def descriptors(self) -> int:
        return len(os.listdir(f"/proc/{self.pid}/fd"))

    def _proc(self, file):
        # A zombie still has a stat file, so check that the process is running.
        if not self.running():
            raise BenchError(
                f"{self.name} exited with code {self._child.returncode}; log:\n{self.tail()}"
            )
        return Path(f"/proc/{self._child.pid}/{file}").read_text()

    def tail(self, lines=15):
        text = self.log.read_text(errors="replace").splitlines()
        return "\n".join(f"    {line[:400]}" for line in text[-lines:]) or "    (empty log)"

    def wait(self, seconds):
        """Waits for the child to exit. Returns False on timeout."""
        try:
            self._child.wait(seconds)
            return True
        except subprocess.TimeoutExpired:
            return False

    def send(self, number: signal.Signals) -> None:
        self._child.send_signal(number)

    def kill(self):
        self._child.kill()
        self._child.wait()

    def stop(self, grace=3.0):
        """SIGTERM to the group, SIGKILL after `grace` seconds."""
        if not self.running():
            # Its PID may have been reused.
            return
        for sig in (signal.SIGTERM, signal.SIGKILL):
            try:
                os.killpg(self._child.pid, sig)
            except ProcessLookupError:
                pass
            if self.wait(grace):
                return


def die_with_parent():
    _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)


def _start_group() -> None:
    os.setpgid(0, 0)
    die_with_parent()


class ProcessSet:
    """The processes of one setup. As a context manager, it stops them together."""

    def __init__(self):
        self.processes = {}
        # Runs after the processes have exited.
        self.cleanup = contextlib.ExitStack()

    def start(self, name, argv, workdir, env=None, new_session=True):
        self.processes[name] = Process(name, argv, workdir, env, new_session)
        return self.processes[name]

    def __getitem__(self, name):
        return self.processes[name]

    def cpu(self):
        return {name: p.cpu() for name, p in self.processes.items()}

    def memory(self):
        return {name: p.memory() for name, p in self.processes.items()}

    def logs(self):
        return "\n".join(
            f"  {p.name}{'' if p.running() else ' (exited)'}:\n{p.tail()}"
            for p in self.processes.values()
        )

    def wait_until(self, condition, what, deadline=30.0):
        """Polls until `condition` holds. Fails with the log tails on timeout or if a process
        exits."""
        end = time.monotonic() + deadline
        while not condition():
            ended = [p.name for p in self.processes.values() if not p.running()]
            if ended:
                raise BenchError(f"{what}: {', '.join(ended)} exited; logs:\n{self.logs()}")
            if time.monotonic() > end:
                raise BenchError(f"{what}: timed out after {deadline:.0f} s; logs:\n{self.logs()}")
            time.sleep(0.05)

    def stop(self):
        for process in reversed(self.processes.values()):
            process.stop()
        self.processes.clear()
        self.cleanup.close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()


def children_cpu():
    """CPU seconds of the children that have exited and were reaped."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def raise_file_limit():
    """Raises the usual limit of 1,024 files for the 1,000 idle connections. Children inherit it."""
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def listening(*addresses):
    """Whether TCP sockets listen on all `(host, port)` addresses.

    Does not connect, because iperf3 would treat the connection as its one client.
    """
    table = Path("/proc/thread-self/net/tcp").read_text()
    lines = (line.split() for line in table.splitlines()[1:])
    found = {fields[1] for fields in lines if fields[3] == "0A"}
    return all(
        "{:08X}:{:04X}".format(int.from_bytes(socket.inet_aton(h), "little"), p) in found
        for h, p in addresses
    )


def require_free(addresses):
    """Fails if one of these TCP ports is in use, to avoid measuring the wrong server."""
    taken = [
        f"{host}:{port}"
        for host, port in addresses
        if listening((host, port)) or listening(("0.0.0.0", port))
    ]
    if taken:
        raise BenchError(
            f"{', '.join(taken)} is in use and the benchmark's ports are fixed: "
            "stop the process that listens there (see ss -ltnp)"
        )
