// The connections that leave the mesh.

import { useApi } from "../api/polling";
import type { EgressDestination, EgressResponse } from "../api/traffic";
import { matches, Search } from "../components/controls";
import { Loaded, Page, Panel } from "../components/layout";
import { type Column, numberColumn, Table, textColumn } from "../components/Table";
import { count, duration } from "../format";
import { useParameter } from "../router";

const COLUMNS: Column<EgressDestination>[] = [
  textColumn("Caller", (row) => `${row.account}.${row.namespace}`),
  { ...textColumn("Host", (row) => row.host), kind: "long" },
  numberColumn("Port", (row) => row.port, String),
  numberColumn("Connections", (row) => row.connections),
  numberColumn("Refused", (row) => row.refused),
  numberColumn("Would refuse", (row) => row.would_refuse),
  numberColumn("Failed", (row) => row.failed),
  numberColumn("Idle for", (row) => row.idle_seconds, duration),
];

function text(row: EgressDestination): string {
  return `${row.account}.${row.namespace} ${row.host}:${row.port}`;
}

function period({ observed_seconds, omitted }: EgressResponse): string {
  const rest = omitted > 0 ? `; there was no room for ${count(omitted)} connections` : "";
  return `of this cluster, observed for ${duration(observed_seconds)}${rest}`;
}

export function EgressPage() {
  const egress = useApi<EgressResponse>("/v1/egress", 5000);
  const [search, setSearch] = useParameter("search");
  return (
    <Page title="Egress">
      <Panel
        title="Outside hosts"
        note={egress.data && period(egress.data)}
        controls={<Search label="Search hosts" value={search} onChange={setSearch} />}
      >
        <Loaded from={egress}>
          {({ destinations }) => (
            <Table
              label="Outside hosts"
              columns={COLUMNS}
              rows={destinations.filter((row) => matches(search, text(row)))}
              rowKey={text}
              empty="None. Only sidecars that capture all traffic report these connections."
              limit={50}
            />
          )}
        </Loaded>
      </Panel>
    </Page>
  );
}
