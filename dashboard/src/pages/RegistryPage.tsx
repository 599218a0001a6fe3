// The registry's Raft group and what it holds.

import type { GatewayDetail, StatusResponse } from "../api/mesh";
import { FAST, useApi } from "../api/polling";
import { Causes } from "../components/Causes";
import { Figure, Figures, Loaded, Page, Panel } from "../components/layout";
import { type Column, numberColumn, Table } from "../components/Table";
import { count, millis, plural } from "../format";
import { byName, GATEWAY_COLUMNS } from "./GatewaysPage";

const COLUMNS: Column<GatewayDetail>[] = [
  ...GATEWAY_COLUMNS,
  numberColumn("Revisions behind", (row) => row.lag),
  numberColumn("Age of last report", (row) => row.heard_ms_ago, millis),
];

function Summary({ status, gateways }: { status: StatusResponse; gateways?: GatewayDetail[] }) {
  const { leader, writable, voters, term, revision } = status.registry;
  const up = voters.filter(
    (node) => gateways?.find((g) => g.node === node)?.alive !== false,
  ).length;
  const spare = up - (Math.floor(voters.length / 2) + 1);
  return (
    <Figures>
      <Figure label="Changes" level={writable ? undefined : "critical"}>
        {writable ? "accepted" : "refused"}
      </Figure>
      <Figure label="Leader" level={leader ? undefined : "critical"} note={`term ${term}`}>
        {leader ? (status.names[leader] ?? leader) : "none"}
      </Figure>
      <Figure
        label="Voters up"
        level={spare < 0 ? "critical" : up < voters.length ? "warning" : undefined}
        note={spare < 0 ? "no quorum" : `tolerates ${plural(spare, "failure")}`}
      >
        {up} of {voters.length}
      </Figure>
      <Figure label="Revision">{count(revision)}</Figure>
      <Figure label="Services" note={`and ${count(status.imports)} imported`}>
        {count(status.services)}
      </Figure>
      <Figure label="Workloads">{count(status.workloads)}</Figure>
    </Figures>
  );
}

export function RegistryPage() {
  const status = useApi<StatusResponse>("/v1/status");
  const gateways = useApi<GatewayDetail[]>("/v1/gateways", FAST);
  return (
    <Page
      title="Registry"
      note="The replicated store of this cluster's services, policies and links."
    >
      <Causes filter={({ location }) => location.kind === "registry"} />
      <Loaded from={status}>{(data) => <Summary status={data} gateways={gateways.data} />}</Loaded>
      <Panel title="Members">
        <Loaded from={gateways}>
          {(rows) => (
            <Table
              label="Members"
              columns={COLUMNS}
              rows={rows.filter((row) => row.registry !== "none").sort(byName)}
              rowKey={(row) => row.node}
              empty="No member is known."
            />
          )}
        </Loaded>
      </Panel>
    </Page>
  );
}
