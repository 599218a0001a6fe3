"""Samples the memory and descriptors of processes, and tells whether they still grow."""

import statistics
import threading
import time
from typing import NamedTuple

from processes import BenchError, Process

SAMPLE_SECONDS = 5
# The second half is judged by the medians of its first and its last sixth.
WINDOWS = 12
MEMORY_SHARE, MEMORY_KIB, DESCRIPTORS = 0.03, 256, 2


class Usage(NamedTuple):
    """Memory is in KiB. Only the anonymous part is judged, because a process's share of the
    binary's pages depends on how many others run."""

    pss: float
    anonymous: float
    descriptors: float

    def exceeds(self, earlier: Usage) -> bool:
        allowed = earlier.anonymous * (1 + MEMORY_SHARE) + MEMORY_KIB
        return self.anonymous > allowed or self.descriptors > earlier.descriptors + DESCRIPTORS


class UsageSampler:
    def __init__(self, processes: list[Process]) -> None:
        self._processes = processes
        self.samples: dict[str, list[Usage]] = {process.name: [] for process in processes}
        threading.Thread(target=self._run, daemon=True).start()

    def recent(self, name: str) -> Usage:
        """The median of the last minute."""
        return _median(self.samples[name][-60 // SAMPLE_SECONDS :])

    def second_half(self, name: str) -> tuple[Usage, Usage]:
        """The usage at its start and at its end."""
        samples = self.samples[name]
        window, middle = max(len(samples) // WINDOWS, 1), len(samples) // 2
        return _median(samples[middle : middle + window]), _median(samples[-window:])

    def _run(self) -> None:
        while True:
            for process in self._processes:
                try:
                    memory = process.memory()
                    usage = Usage(memory["pss"], memory["anon"], process.descriptors())
                except (BenchError, OSError):
                    # The main thread reports a process that has exited.
                    return
                self.samples[process.name].append(usage)
            time.sleep(SAMPLE_SECONDS)


def _median(samples: list[Usage]) -> Usage:
    return Usage(*(statistics.median(values) for values in zip(*samples)))
