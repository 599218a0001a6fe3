// How traffic appears in tables.

import type { ServiceStats, TrafficSummary } from "../api/traffic";
import { count, millis, NONE, percent, rate, share, throughput } from "../format";
import { perSecond, successHealth, type Totals, totals } from "../health";
import { serviceHref } from "../router";
import { type Column, numberColumn } from "./Table";

export function ServiceLink({ service }: { service: string }) {
  return <a href={serviceHref(service)}>{service}</a>;
}

export function shedNote({ shed }: Totals): string | undefined {
  return shed > 0 ? `${share(shed)} shed` : undefined;
}

export function Success({ of }: { of: Totals }) {
  const shed = shedNote(of);
  return (
    <span class={`value ${successHealth(of).level}`}>
      {percent(of.success)}
      {shed && ` (${shed})`}
    </span>
  );
}

function Waiting({ of: { waiting, overdue, oldestMs } }: { of: Totals }) {
  if (waiting === 0) return <>{NONE}</>;
  return (
    <span class={overdue > 0 ? "value critical" : ""} title={`${count(overdue)} overdue`}>
      {count(waiting)}, oldest {millis(oldestMs)}
    </span>
  );
}

export const ENDPOINTS_COLUMN: Column<ServiceStats> = {
  title: "Endpoints",
  kind: "number",
  cell: (row) => {
    if (!row.unreachable) return `${row.healthy_endpoints} of ${row.endpoints}`;
    return row.endpoints === 0 ? "?" : `? of ${row.endpoints}`;
  },
};

/** Rate, success and latency. */
export function requestColumns<Row extends { traffic?: TrafficSummary }>(): Column<Row>[] {
  return [
    numberColumn("Rate", ({ traffic }) => traffic && perSecond(traffic), rate),
    {
      title: "Success",
      kind: "number",
      cell: (row) => <Success of={totals([row])} />,
      order: ({ traffic }) => -(traffic?.success_ratio ?? 2),
    },
    numberColumn("p50", ({ traffic }) => traffic?.p50_ms, millis),
    numberColumn("p95", ({ traffic }) => traffic?.p95_ms, millis),
    numberColumn("p99", ({ traffic }) => traffic?.p99_ms, millis),
  ];
}

export function trafficColumns<Row extends { traffic?: TrafficSummary }>(): Column<Row>[] {
  return [
    ...requestColumns<Row>(),
    numberColumn("Throughput", ({ traffic }) => traffic?.bytes_per_second, throughput),
    {
      title: "Waiting",
      kind: "number",
      cell: (row) => <Waiting of={totals([row])} />,
      order: ({ traffic }) => traffic?.oldest_waiting_ms ?? -1,
    },
  ];
}
