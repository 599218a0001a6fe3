// How traffic appears in tables.

import type { ServiceStats, TrafficSummary } from "../api/traffic";
import { millis, percent, rate, throughput } from "../format";
import { perSecond, successLevel } from "../health";
import { serviceHref } from "../router";
import { type Column, numberColumn } from "./Table";

export function ServiceLink({ service }: { service: string }) {
  return <a href={serviceHref(service)}>{service}</a>;
}

export function Success({ ratio }: { ratio: number | null }) {
  return <span class={`value ${successLevel(ratio)}`}>{percent(ratio)}</span>;
}

export const ENDPOINTS_COLUMN: Column<ServiceStats> = {
  title: "Endpoints",
  kind: "number",
  cell: (row) => {
    if (!row.unreachable) return `${row.healthy_endpoints} of ${row.endpoints}`;
    return row.endpoints === 0 ? "?" : `? of ${row.endpoints}`;
  },
};

export function trafficColumns<Row extends { traffic?: TrafficSummary }>(): Column<Row>[] {
  return [
    numberColumn("Rate", ({ traffic }) => traffic && perSecond(traffic), rate),
    {
      title: "Success",
      kind: "number",
      cell: ({ traffic }) => <Success ratio={traffic?.success_ratio ?? null} />,
      order: ({ traffic }) => -(traffic?.success_ratio ?? 2),
    },
    numberColumn("p50", ({ traffic }) => traffic?.p50_ms, millis),
    numberColumn("p95", ({ traffic }) => traffic?.p95_ms, millis),
    numberColumn("p99", ({ traffic }) => traffic?.p99_ms, millis),
    numberColumn("Throughput", ({ traffic }) => traffic?.bytes_per_second, throughput),
  ];
}
