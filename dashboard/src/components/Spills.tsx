// The calls that left their zone or region, and why.

import type { SpillStats } from "../api/traffic";
import { share } from "../format";
import { Panel } from "./layout";
import { type Column, numberColumn, Table, textColumn } from "./Table";
import { ServiceLink } from "./traffic";

const TITLE = "Calls that left their zone";
const REASONS: Record<string, string | undefined> = {
  "no-endpoint": "there is no nearer endpoint",
  unhealthy: "nearer endpoints are not healthy",
  failures: "nearer endpoints fail",
  load: "nearer endpoints are busy",
  evacuation: "nearer endpoints are evacuated",
  affinity: "session affinity",
  policy: "a route or traffic policy",
  retry: "nearer endpoints were tried first",
};

const COLUMNS: Column<SpillStats>[] = [
  {
    title: "Service",
    cell: (row) => <ServiceLink service={row.service} />,
    order: (row) => row.service,
  },
  textColumn("Left", (row) => row.boundary),
  textColumn("To cluster", (row) => row.cluster),
  textColumn("Reason", (row) => REASONS[row.reason] ?? row.reason),
  numberColumn("Calls", (row) => row.calls),
  numberColumn("Share", (row) => row.ratio, share),
];

export function Spills({ spills }: { spills: SpillStats[] }) {
  return (
    <Panel title={TITLE} note="of callers in this cluster">
      <Table
        label={TITLE}
        columns={COLUMNS}
        rows={spills}
        rowKey={(row) => `${row.service} ${row.cluster} ${row.boundary} ${row.reason}`}
        empty="None were reported."
      />
    </Panel>
  );
}
