"""Turns the records of the balancing benchmark into a table, and judges Causeway's goals."""

import math

import report
from balancing_situations import DURATION, NEAR, RECOVERY, SETTLE
from balancing_trial import Call, Trial

CAUSEWAY, ENVOY, RANDOM = BALANCERS = ("Causeway", "Envoy", "random")
# A replica has its share back when it gets this much of it in a window of so many seconds. The
# margin is three standard deviations for one of three replicas.
RECOVERED, WINDOW = 0.75, 10


def between(trial: Trial, start: float, end: float) -> list[Call]:
    return [call for call in trial.calls if start <= call.due < end]


def p99_ms(seconds: list[float]) -> float:
    return 1000 * sorted(seconds)[math.ceil(0.99 * len(seconds)) - 1] if seconds else math.nan


class Figures:
    """What happened to the calls that were due from SETTLE until the situation ended."""

    def __init__(self, trial: Trial) -> None:
        calls = between(trial, SETTLE, DURATION)
        places = trial.situation.places
        reached = [places[call.replica] for call in calls if call.replica is not None]
        self.failed = sum(not call.succeeded for call in calls) / len(calls)
        self.left = sum(place != NEAR for place in reached) / len(calls)
        self.p99_ms = p99_ms([c.latency for c in calls if c.succeeded and not c.is_long])


def recovery_seconds(trial: Trial) -> int | None:
    """When the first window began in which the first replica had its share. None unless it also
    has it in the last window."""
    enough = RECOVERED / trial.situation.places.count(NEAR)
    has_share = []
    for start in range(DURATION, DURATION + RECOVERY - WINDOW + 1):
        calls = between(trial, start, start + WINDOW)
        served = sum(call.succeeded and call.replica == 0 for call in calls)
        has_share.append(served >= enough * len(calls))
    return has_share.index(True) if has_share[-1] else None


def goals(trial: Trial) -> dict[str, bool]:
    """The goals of the situation, and whether the trial met them."""
    situation = trial.situation
    figures = Figures(trial)
    met = {}
    if situation.max_failed:
        met[f"< {100 * situation.max_failed:g}% fail"] = figures.failed < situation.max_failed
    if situation.max_left:
        met[f"< {100 * situation.max_left:g}% leave"] = figures.left < situation.max_left
    if situation.recovers:
        met[f"back in {RECOVERY} s"] = recovery_seconds(trial) is not None
    return met


def row(balancer: str, trial: Trial) -> list[str]:
    figures = Figures(trial)
    back = ""
    if trial.situation.recovers and balancer != RANDOM:
        seconds = recovery_seconds(trial)
        back = f"> {RECOVERY - WINDOW}" if seconds is None else str(seconds)
    met = goals(trial) if balancer == CAUSEWAY else {}
    return [
        trial.situation.title if balancer == CAUSEWAY else "",
        balancer,
        f"{100 * (1 - figures.failed):.2f}",
        "" if math.isnan(figures.p99_ms) else f"{figures.p99_ms:.0f}",
        f"{100 * figures.left:.1f}",
        back,
        ", ".join(met),
        report.MET[all(met.values())] if met else "",
    ]


def table(comparisons: list[dict[str, Trial]]) -> str:
    head = ["Situation", "Balancer", "success, %", "p99, ms", "left, %", "back, s", "goal", "met"]
    rows = [row(name, trial) for trials in comparisons for name, trial in trials.items()]
    return report.table("Balancing", head, rows)


def timeline(trial: Trial) -> str:
    lines = [f"{trial.situation.name}: second, calls per replica, failures, p99"]
    for second in sorted({math.floor(call.due) for call in trial.calls}):
        calls = between(trial, second, second + 1)
        replicas = [call.replica for call in calls]
        counts = [replicas.count(replica) for replica in range(len(trial.replicas))]
        failed = sum(not call.succeeded for call in calls)
        latency = p99_ms([call.latency for call in calls if not call.is_long])
        lines.append(f"{second:4} {counts} {failed} {latency:.0f} ms")
    return "\n".join(lines)
