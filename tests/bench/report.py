"""Computes medians and ratios, compares them with the goals, and writes Markdown and JSON."""

import json
import statistics

from paths import CROSS, HTTP, KINDS, PROXIES, SAME, SAME_CLUSTER, SIDECARS, suffix

# The project's goals relative to Envoy: (label, key, datagram size, path, comparison, bound).
RATIO_GOALS = [
    ("bulk, 8 streams, Gbit/s", "bulk8.gbps", 1452, SAME, ">=", 1.0),
    ("requests/s, 64 connections", "rps64.per_s", 1452, SAME, ">=", 1.6),
    ("p50, 1 connection, µs", "rps1.p50_us", 1452, SAME, "<=", 0.9),
    ("requests/s, 64 connections", "rps64.per_s", 1452, HTTP, ">=", 3.0),
    ("bulk, 8 streams, Gbit/s", "bulk8.gbps", 1452, CROSS, ">=", 1.2),
    ("requests/s, 64 connections", "rps64.per_s", 1452, CROSS, ">=", 3.0),
    ("p50, 1 connection, µs", "rps1.p50_us", 1452, CROSS, "<=", 0.8),
    ("new connections/s", "newconn.per_s", 1452, CROSS, ">=", 6.0),
    ("new connections/s", "newconn.per_s", 1452, SAME, ">=", 3.0),
    ("bulk, 8 streams, Gbit/s", "bulk8.gbps", 8900, CROSS, ">=", 1.5),
    ("bulk, 8 streams, Gbit/s", "bulk8.gbps", 8900, SAME, ">=", 1.1),
    ("a gateway's CPU per GB, s", "bulk8.cpu_s_per_gb.gateway", 1452, CROSS, "<=", 0.65),
    ("a gateway's CPU per GB, s", "bulk8.cpu_s_per_gb.gateway", 8900, CROSS, "<=", 0.35),
    ("p50, 1 connection, µs", "rps1.p50_us", 1452, HTTP, "<=", 1.2),
    (
        "CPU per 1,000 requests, 64 connections, ms",
        "rps64.cpu_ms_per_1000.proxies",
        1452,
        HTTP,
        "<=",
        0.9,
    ),
]
# Memory goals: (label, keys, datagram size, bound in KiB). The largest value of the keys counts. 1
# MB is 10^6 bytes.
SIZE_GOALS = [
    (
        "a gateway with 1,024 connections",
        [f"connections.gateway_kib.gateway-{c}" for c in ("iad", "phx")],
        1452,
        24e6 / 1024,
    ),
    ("an idle sidecar, one of 64 on a host", ["connections.idle_sidecar_kib"], 1452, 3 * 1024),
    ("an idle sidecar, one of 2", [f"memory.idle_kib.{s}" for s in SIDECARS], 1452, 24e6 / 1024),
    ("an idle stream at a sidecar", [f"memory.per_conn_kib.{s}" for s in SIDECARS], 1452, 8),
    (
        "an idle connection at a side",
        [f"connections.per_connection_kib.{s}" for s in ("client", "server")],
        1452,
        64,
    ),
]
MET = {True: "yes", False: "**no**", None: "not measured"}
# The figures that are compared with both peers.
COMPARED = {
    "bulk8.gbps": "bulk, 8 streams, Gbit/s",
    "rps64.per_s": "requests/s, 64 connections",
    "rps1.p50_us": "p50, 1 connection, µs",
    "newconn.per_s": "new connections/s",
    "latency.p50_us": "fixed rate, p50, µs",
    "latency.p99_us": "fixed rate, p99, µs",
    "latency.p999_us": "fixed rate, p99.9, µs",
    "grpc.per_s": "gRPC calls/s",
}


def has_goal(measurement: str, setup: str, sizes: tuple[int, ...]) -> bool:
    return any(
        key.startswith(f"{measurement}.") and path == kind(setup) and size in sizes
        for _, key, size, path, _, _ in RATIO_GOALS
    )


def medians(results):
    """Reduces {setup: [results of a run]} to {setup: {key: median}}, skipping missing keys."""
    result = {}
    for name, figures in results.items():
        keys = {key for run in figures for key in run}
        result[name] = {
            key: statistics.median([t[key] for t in figures if key in t]) for key in sorted(keys)
        }
    return result


def ratios(by_setup, peer="envoy"):
    """{setup: {key: Causeway / peer}} for each key that both have, unless the peer's value is 0."""
    result = {}
    for name, figures in by_setup.items():
        if name.startswith("causeway-"):
            theirs = by_setup.get(peer + suffix(kind(name)), {})
            result[name] = {k: v / theirs[k] for k, v in figures.items() if theirs.get(k)}
    return result


def kind(name):
    """The kind of path of the setup `name`. The direct path counts as CROSS."""
    return next((kind for kind in KINDS if kind != CROSS and name.endswith(suffix(kind))), CROSS)


def goals(by_setup):
    """Each goal with both values, their ratio and whether it is met. Missing values are None."""
    rows = []
    for what, key, size, path, comparison, bound in RATIO_GOALS:
        ours = by_setup.get(f"causeway-{size}{suffix(path)}", {}).get(key)
        envoy = by_setup.get(f"envoy{suffix(path)}", {}).get(key)
        ratio = ours / envoy if ours is not None and envoy else None
        met = None if ratio is None else (ratio >= bound if comparison == ">=" else ratio <= bound)
        row = {
            "what": what,
            "path": path,
            "size": size,
            "ours": ours,
            "envoy": envoy,
            "ratio": ratio,
        }
        rows.append(row | {"goal": f"{comparison} {bound:g}x", "met": met})
    for what, keys, size, bound in SIZE_GOALS:
        found = [by_setup.get(f"causeway-{size}", {}).get(key) for key in keys]
        ours = max((v for v in found if v is not None), default=None)
        row = {
            "what": f"{what}, PSS, KiB",
            "path": CROSS,
            "size": size,
            "ours": ours,
            "envoy": None,
            "ratio": None,
        }
        rows.append(
            row | {"goal": f"< {bound:.0f} KiB", "met": None if ours is None else ours < bound}
        )
    return rows


def write_json(file, machine, results, failures):
    """Writes all results, including the raw values of each run."""
    by_setup = medians(results)
    document = {
        "machine": machine,
        "medians": by_setup,
        "ratios": ratios(by_setup),
        "haproxy_ratios": ratios(by_setup, "haproxy"),
        "goals": goals(by_setup),
        "turns": results,
        "failures": failures,
    }
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(json.dumps(document, indent=1) + "\n")


def markdown(machine, results, failures, conditions):
    """`conditions` names what differs from plain loopback, for which the goals are set."""
    by_setup = medians(results)
    parts = []
    for k, where, proxies in (
        (CROSS, "", PROXIES),
        (SAME, " within a cluster", SAME_CLUSTER),
        (HTTP, " by HTTP request", SAME_CLUSTER),
    ):
        figures = {name: figures for name, figures in by_setup.items() if kind(name) == k}
        if figures and "direct" in by_setup:
            figures = {"direct": by_setup["direct"], **figures}
        cpu = proxies if k == CROSS else (*proxies, "gateway-iad")
        parts += [
            _traffic(f"Traffic{where}", figures),
            _cpu(f"CPU time{where}", figures, cpu),
            _memory(f"Memory (PSS){where}", figures, proxies),
        ]
    parts += [_connections(by_setup), _peers(by_setup, conditions)]
    return with_conditions(machine, [*parts, "" if conditions else _goals(by_setup)], failures)


def with_conditions(machine: dict[str, str], tables: list[str], failures: list[str]) -> str:
    return "\n\n".join(part for part in (_machine(machine), *tables, _failures(failures)) if part)


def _machine(machine):
    return "\n".join(f"- {key}: {value}" for key, value in machine.items())


def _traffic(title, by_setup):
    columns = [
        ("bulk 1, Gbit/s", "bulk1.gbps", 1, 2),
        ("bulk 8, Gbit/s", "bulk8.gbps", 1, 2),
        ("req/s, 64 conns", "rps64.per_s", 1, 0),
        ("p50, ms", "rps64.p50_us", 1e-3, 2),
        ("p99, ms", "rps64.p99_us", 1e-3, 2),
        ("req/s, 1 conn", "rps1.per_s", 1, 0),
        ("p50, us", "rps1.p50_us", 1, 0),
        ("p99, us", "rps1.p99_us", 1, 0),
        ("new conns/s", "newconn.per_s", 1, 0),
        ("p50, ms", "newconn.p50_us", 1e-3, 2),
        ("p99, ms", "newconn.p99_us", 1e-3, 2),
        ("fixed rate, p50, us", "latency.p50_us", 1, 0),
        ("p99, us", "latency.p99_us", 1, 0),
        ("p99.9, us", "latency.p999_us", 1, 0),
        ("gRPC calls/s", "grpc.per_s", 1, 0),
        ("stolen, %", "stolen", 100, 1),
    ]
    columns = [
        column for column in columns if any(column[1] in figures for figures in by_setup.values())
    ]
    if not columns:
        return ""
    rows = []
    for name, figures in by_setup.items():
        cells = [_number(figures.get(key), scale, digits) for _, key, scale, digits in columns]
        errors = sum(int(figures.get(f"{key}.errors", 0)) for key in ("rps64", "rps1", "newconn"))
        rows.append([name, *cells, str(errors)])
    return table(title, ["path", *(c[0] for c in columns), "errors"], rows)


def _cpu(title, by_setup, processes):
    columns = [*processes, "proxies", *(["gateway"] if processes == PROXIES else []), "ends"]
    head = [
        "path",
        "of",
        *(
            "all proxies"
            if column == "proxies"
            else "mean gateway"
            if column == "gateway"
            else column
            for column in columns
        ),
    ]
    kinds = [
        ("bulk 1, s/GB", "bulk1.cpu_s_per_gb", 3),
        ("bulk 8, s/GB", "bulk8.cpu_s_per_gb", 3),
        ("64 conns, ms/1,000 req", "rps64.cpu_ms_per_1000", 1),
        ("1 conn, ms/1,000 req", "rps1.cpu_ms_per_1000", 1),
        ("ms/1,000 gRPC calls", "grpc.cpu_ms_per_1000", 1),
        ("ms/1,000 new conns", "newconn.cpu_ms_per_1000", 1),
    ]
    rows = []
    for label, key, digits in kinds:
        for name, figures in by_setup.items():
            if any(f"{key}.{column}" in figures for column in columns):
                rows.append(
                    [
                        name,
                        label,
                        *(_number(figures.get(f"{key}.{column}"), 1, digits) for column in columns),
                    ]
                )
    return table(title, head, rows)


def _memory(title, by_setup, processes):
    kinds = [
        ("idle, MiB", "memory.idle_kib", 1 / 1024, 1),
        ("1,000 idle connections, MiB", "memory.conns1000_kib", 1 / 1024, 1),
        ("each idle connection, KiB", "memory.per_conn_kib", 1, 1),
    ]
    rows = []
    for label, key, scale, digits in kinds:
        for name, figures in by_setup.items():
            if any(f"{key}.{p}" in figures for p in processes):
                rows.append(
                    [
                        name,
                        label,
                        *(_number(figures.get(f"{key}.{p}"), scale, digits) for p in processes),
                    ]
                )
    return table(title, ["path", "of", *processes], rows)


def _connections(by_setup):
    rows = []
    for name, f in by_setup.items():
        if "connections.count" in f:
            gateways = [
                _number(f[f"connections.gateway_kib.gateway-{c}"], 1 / 1024, 1)
                for c in ("iad", "phx")
            ]
            sides = [
                _number(f[f"connections.per_connection_kib.{s}"], 1, 1)
                for s in ("client", "server")
            ]
            rows.append([name, _number(f["connections.count"], 1, 0), *gateways, *sides])
    head = [
        "path",
        "end-to-end connections",
        "gateway iad, MiB",
        "gateway phx, MiB",
        "each at the client, KiB",
        "each at the server, KiB",
    ]
    return table("Many end-to-end connections", head, rows)


def _peers(by_setup: dict[str, dict[str, float]], conditions: list[str]) -> str:
    rows = []
    for name in (name for name in by_setup if name.startswith("causeway-")):
        path, size = ", ".join([kind(name), *conditions]), name.split("-")[1]
        for key in (key for key in COMPARED if key in by_setup[name]):
            ours = by_setup[name][key]
            row = [COMPARED[key], path, size, significant(ours)]
            for peer in ("envoy", "haproxy"):
                theirs = by_setup.get(peer + suffix(kind(name)), {}).get(key)
                row += [significant(theirs), significant(ours / theirs)] if theirs else ["", ""]
            rows.append(row)
    head = ["", "path", "datagrams", "Causeway", "Envoy", "ratio", "HAProxy", "ratio"]
    return table("Compared with both peers", head, rows)


def _goals(by_setup):
    if all(goal["ours"] is None for goal in goals(by_setup)):
        return ""
    rows = []
    for g in goals(by_setup):
        met = MET[g["met"]]
        figures = [significant(g[k]) for k in ("ours", "envoy", "ratio")]
        rows.append([g["what"], g["path"], str(g["size"]), *figures, g["goal"], met])
    return table(
        "Goals",
        ["", "path", "datagrams", "Causeway", "Envoy", "ratio", "goal", "met"],
        rows,
    )


def _failures(failures):
    if not failures:
        return ""
    return "## Failed\n\n" + "\n".join(f"- {line.splitlines()[0]}" for line in failures)


def _number(value, scale, digits):
    return "" if value is None else f"{value * scale:,.{digits}f}"


def significant(value):
    return "" if value is None else f"{value:,.0f}" if abs(value) >= 1000 else f"{value:.3g}"


def table(title, head, rows):
    if not rows:
        return ""
    lines = [
        f"| {' | '.join(head)} |",
        f"|{'---|' * len(head)}",
        *(f"| {' | '.join(row)} |" for row in rows),
    ]
    return f"## {title}\n\n" + "\n".join(lines)
