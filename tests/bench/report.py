"""Computes medians and ratios, and writes Markdown and JSON."""

import json
import statistics

from paths import CROSS, GATEWAYS, HTTP, KINDS, PROXIES, SAME, SAME_CLUSTER, SIDECARS, suffix

# The keys of each figure for memory. Their largest value counts.
MEMORY = {
    "a gateway with 1,024 connections": [f"connections.gateway_kib.{name}" for name in GATEWAYS],
    "an idle sidecar, one of 64 on a host": ["connections.idle_sidecar_kib"],
    "an idle sidecar, one of 2": [f"memory.idle_kib.{name}" for name in SIDECARS],
    "an idle stream at a sidecar": [f"memory.per_conn_kib.{name}" for name in SIDECARS],
    "an idle connection at a side": [
        f"connections.per_connection_kib.{side}" for side in ("client", "server")
    ],
}
MET = {True: "yes", False: "**no**", None: "not measured"}
# The figures that are compared with both peers.
COMPARED = {
    "bulk8.gbps": "bulk, 8 streams, Gbit/s",
    "bulk8.cpu_s_per_gb.gateway": "a gateway's CPU per GB, s",
    "rps64.per_s": "requests/s, 64 connections",
    "rps1.p50_us": "p50, 1 connection, µs",
    "newconn.per_s": "new connections/s",
    "latency.p50_us": "fixed rate, p50, µs",
    "latency.p99_us": "fixed rate, p99, µs",
    "latency.p999_us": "fixed rate, p99.9, µs",
    "grpc.per_s": "gRPC calls/s",
}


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


def write_json(file, machine, results, failures):
    """Writes all results, including the raw values of each run."""
    by_setup = medians(results)
    document = {
        "machine": machine,
        "medians": by_setup,
        "ratios": ratios(by_setup),
        "haproxy_ratios": ratios(by_setup, "haproxy"),
        "turns": results,
        "failures": failures,
    }
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(json.dumps(document, indent=1) + "\n")


def markdown(machine, results, failures, conditions):
    """`conditions` names what differs from plain loopback."""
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
    parts += [_connections(by_setup), _peers(by_setup, conditions), _memory_summary(by_setup)]
    return with_conditions(machine, parts, failures)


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
            if key.endswith(".gateway") and kind(name) != CROSS:
                continue
            ours = by_setup[name][key]
            row = [COMPARED[key], path, size, significant(ours)]
            for peer in ("envoy", "haproxy"):
                theirs = by_setup.get(peer + suffix(kind(name)), {}).get(key)
                row += [significant(theirs), significant(ours / theirs)] if theirs else ["", ""]
            rows.append(row)
    head = ["", "path", "datagrams", "Causeway", "Envoy", "ratio", "HAProxy", "ratio"]
    return table("Compared with both peers", head, rows)


def _memory_summary(by_setup: dict[str, dict[str, float]]) -> str:
    figures = by_setup.get("causeway-1452", {})
    rows = []
    for what, keys in MEMORY.items():
        if values := [figures[key] for key in keys if key in figures]:
            rows.append([what, significant(max(values))])
    return table("Causeway's memory between clusters", ["", "PSS, KiB"], rows)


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
