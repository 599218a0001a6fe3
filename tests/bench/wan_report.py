"""Compares the results of `--path wan` with the goals, and formats them as one table."""

from typing import NamedTuple

import report
from wan import LOSS_PERCENT, RTT_MS


class Goal(NamedTuple):
    """With a `peer`, the bound applies to the ratio. Without a `comparison`, there is no goal."""

    label: str
    key: str
    peer: str = ""
    comparison: str = ""
    bound: float = 0


def _bulk_goals() -> list[Goal]:
    cases = [(f"{loss}% loss", str(loss)) for loss in LOSS_PERCENT] + [("200 ms", "200ms")]
    goals = [
        Goal(f"{d}load, {label}, Mbit/s", f"causeway.{k}", f"direct-bbr.{k}", ">=", 0.9)
        for label, case in cases
        for d in ("up", "down")
        for k in [f"{d}_{case}_mbit"]
    ]
    for peer in ("envoy-bbr", "direct-cubic", "envoy-cubic"):
        for loss in LOSS_PERCENT:
            key, comparison = f"up_{loss}_mbit", ">=" * (peer == "envoy-cubic" and loss > 0)
            label = f"upload, {loss}% loss, Mbit/s"
            goals.append(Goal(label, f"causeway.{key}", f"{peer}.{key}", comparison, 10))
    return goals


def _first_byte_goals() -> list[Goal]:
    medians = {"new": 2 * RTT_MS + 15, "known": RTT_MS + 10, "declared": RTT_MS + 10}
    return [
        Goal(
            f"first byte, {kind} endpoint, {loss}% loss, p{percent}, ms",
            f"causeway.first_{kind}_{loss}_p{percent}_ms",
            comparison="<=",
            bound=median if percent == 50 else 4 * RTT_MS,
        )
        for kind, median in medians.items()
        for loss, percent in ((0, 50), (1, 50), (1, 95))
    ]


def _blocked_goals() -> list[Goal]:
    return [
        Goal(f"UDP blocked {where}, {label}", f"causeway.blocked_{at}_{key}", "", comparison, bound)
        for at, where in (("link", "between gateways"), ("sidecar", "at a sidecar"))
        for label, key, comparison, bound in (
            ("pause, ms", "pause_ms", "<=", 3000),
            ("return to UDP, s", "return_s", "<=", 35),
            ("Mbit/s", "mbit", "", 0),
        )
    ]


def _failover_goals() -> list[Goal]:
    return [
        Goal(f"{side} gateway killed, {label}, ms", f"causeway.kill_{at}_{key}_ms", "", "<=", bound)
        for bound in [RTT_MS + 150]
        for at, side in (("iad", "client's"), ("phx", "server's"))
        for label, key in (("pause of an upload", "pause"), ("longest delay of a request", "delay"))
    ]


P99 = "causeway.requests_p99_ms"
GOALS = [
    *_bulk_goals(),
    Goal("CPU use during the first upload, %", "causeway.busy_percent", "direct-bbr.busy_percent"),
    Goal("time to full speed, s", "causeway.full_speed_s", "direct-bbr.full_speed_s", "<=", 1.5),
    Goal("share of the link next to TCP with BBR, %", "causeway-bbr.share_percent"),
    Goal("share of the link next to TCP with cubic, %", "causeway-cubic.share_percent"),
    Goal("50 requests, 1% loss, p50, ms", "causeway.requests_p50_ms", "", "<=", 1.05 * RTT_MS),
    Goal("same, p99, ms", P99, "envoy-bbr.requests_p99_ms", "<=", 0.6),
    Goal("same, p99, ms", P99, "direct-bbr.requests_p99_ms"),
    Goal("same with redundancy", "causeway-redundant.requests_p99_ms", "", "<=", 1.2 * RTT_MS),
    Goal("same next to a download", "causeway.requests_with_bulk_p99_ms", P99, "<=", 1.5),
    *_first_byte_goals(),
    *_blocked_goals(),
    *_failover_goals(),
    Goal(
        "download next to 100 slow readers, Mbit/s",
        "causeway.next_to_slow_mbit",
        "direct-bbr.down_0_mbit",
        ">=",
        0.9,
    ),
    # The sum of connection-receive-window, stalled-receive-window and bulk-window.
    Goal("PSS of their sidecar, MiB", "causeway.slow_readers_mib", "", "<=", 32 + 256 + 256),
    Goal("CPU time stolen by the hypervisor, worst group, %", "machine.stolen_percent"),
]


def table(medians: dict[str, float]) -> str:
    rows = []
    for goal in (goal for goal in GOALS if goal.key in medians):
        ours, peer = medians[goal.key], medians.get(goal.peer)
        value = ours if not goal.peer else ours / peer if peer else None
        against = f"{goal.peer.partition('.')[0]}: {report.significant(peer)}" if peer else ""
        bound, met = f"{goal.comparison} {goal.bound:g}{'x' * bool(goal.peer)}", "not measured"
        if not goal.comparison:
            bound = met = ""
        elif value is not None:
            holds = value >= goal.bound if goal.comparison == ">=" else value <= goal.bound
            met = "yes" if holds else "**no**"
        ratio = report.significant(value) if goal.peer else ""
        rows.append([goal.label, report.significant(ours), against, ratio, bound, met])
    head = ["", "Causeway", "compared with", "ratio", "goal", "met"]
    return report.table(f"Emulated link, 1 Gbit/s and {RTT_MS} ms RTT", head, rows)
