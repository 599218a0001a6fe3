// A service's traffic by cluster, route, path, caller, callee, endpoint and cause of failure.

import type { ServiceDetail } from "../../api/mesh";
import type {
  EdgeStats,
  FailureInfo,
  RequestGroupStats,
  ServiceActivity,
  ServiceStats,
  TrafficSummary,
} from "../../api/traffic";
import { useDiagnosis } from "../../components/Causes";
import { Empty, Panel, Status } from "../../components/layout";
import { type Column, numberColumn, Table, textColumn } from "../../components/Table";
import {
  ENDPOINTS_COLUMN,
  requestColumns,
  ServiceLink,
  trafficColumns,
} from "../../components/traffic";
import { duration, list, NONE } from "../../format";
import {
  callerService,
  isClientError,
  type Level,
  RANK,
  indexCauses,
  serviceHealth,
  totals,
  trafficHealth,
} from "../../health";

interface Props {
  activity: ServiceActivity;
  detail?: ServiceDetail;
}

const edgeKey = (edge: EdgeStats) =>
  `${edge.caller} ${edge.caller_cluster} ${edge.service} ${edge.cluster ?? ""}`;
const rank = (row: { traffic?: TrafficSummary }) => RANK[trafficHealth(totals([row])).level];

export function Clusters({ activity, detail }: Props) {
  const causes = indexCauses(useDiagnosis().data?.causes ?? []);
  const sharing = (row: ServiceStats) => {
    const offer = detail?.offers.find(({ cluster }) => cluster === row.cluster);
    if (offer?.origin !== "local") return offer?.origin ?? NONE;
    if (offer.exported_to.length === 0) return "not exported";
    return `exported to ${offer.exported_to.includes("*") ? "all links" : list(offer.exported_to)}`;
  };
  const columns: Column<ServiceStats>[] = [
    textColumn("Cluster", (row) => row.cluster ?? NONE),
    { title: "Status", cell: (row) => <Status {...serviceHealth(row, causes)} /> },
    textColumn("Sharing", sharing),
    ENDPOINTS_COLUMN,
    ...trafficColumns<ServiceStats>(),
  ];
  return (
    <Panel title="Clusters" note={`last ${duration(activity.window_seconds)}`}>
      <Table
        label="Clusters"
        columns={columns}
        rows={activity.clusters}
        rowKey={(row) => row.cluster ?? ""}
        empty="No cluster offers this service."
      />
      {detail?.left_out.map(({ cluster, why }) => (
        <Empty key={cluster}>
          The offer of {cluster} is not used: {why}
        </Empty>
      ))}
    </Panel>
  );
}

function mainFailure({ traffic }: RequestGroupStats): string {
  const [first] = traffic.failures;
  return first?.party ? `${first.reason} (${first.party})` : (first?.reason ?? NONE);
}

export function RequestGroups(props: { by: string; note: string; groups?: RequestGroupStats[] }) {
  const { by, note, groups = [] } = props;
  const title = `Requests by ${by.toLowerCase()}`;
  const columns: Column<RequestGroupStats>[] = [
    {
      title: by,
      kind: "long",
      cell: (row) => <span class="mono">{row.name}</span>,
      order: (row) => row.name,
    },
    textColumn("Failure", mainFailure),
    ...requestColumns<RequestGroupStats>(),
  ];
  return groups.length === 0 ? null : (
    <Panel title={title} note={note}>
      <Table
        label={title}
        columns={columns}
        rows={groups.toSorted((a, b) => rank(a) - rank(b))}
        rowKey={(row) => row.name}
        empty=""
        limit={10}
      />
    </Panel>
  );
}

function Caller({ edge }: { edge: EdgeStats }) {
  const service = callerService(edge);
  return (
    <span title={edge.caller}>
      {service ? <ServiceLink service={service} /> : edge.caller_name}
    </span>
  );
}

const EDGE_COLUMNS: Column<EdgeStats>[] = [
  textColumn("From", (edge) => edge.caller_cluster),
  textColumn("To", (edge) => edge.cluster ?? NONE),
  numberColumn("Retries", (edge) => edge.traffic.retries),
  ...trafficColumns<EdgeStats>(),
];

function Edges(props: {
  title: string;
  first: Column<EdgeStats>;
  edges: EdgeStats[];
  empty: string;
}) {
  return (
    <Panel title={props.title}>
      <Table
        label={props.title}
        columns={[props.first, ...EDGE_COLUMNS]}
        rows={props.edges.toSorted((a, b) => rank(a) - rank(b))}
        rowKey={edgeKey}
        empty={props.empty}
        limit={10}
      />
    </Panel>
  );
}

export function Callers({ edges }: { edges: EdgeStats[] }) {
  return (
    <Edges
      title="Callers"
      edges={edges}
      empty="Nothing called this service in this window."
      first={{
        title: "Caller",
        cell: (edge) => <Caller edge={edge} />,
        order: (edge) => edge.caller_name,
      }}
    />
  );
}

export function Callees({ edges }: { edges: EdgeStats[] }) {
  return (
    <Edges
      title="Callees"
      edges={edges}
      empty="No calls by this service were seen in this window."
      first={{
        title: "Service",
        cell: (edge) => <ServiceLink service={edge.service} />,
        order: (edge) => edge.service,
      }}
    />
  );
}

type FailureRow = FailureInfo & { edge: EdgeStats };

export function failureRows(callers: EdgeStats[]): FailureRow[] {
  return callers
    .flatMap((edge) => edge.traffic.failures.map((failure) => ({ ...failure, edge })))
    .sort((a, b) => b.count - a.count);
}

const FAILURE_COLUMNS: Column<FailureRow>[] = [
  {
    title: "Reason",
    cell: (row) => (
      <span class={`value ${isClientError(row) ? "warning" : "critical"}`}>{row.reason}</span>
    ),
    order: (row) => row.reason,
  },
  textColumn("Responsible", (row) => row.party ?? NONE),
  {
    title: "Caller",
    cell: ({ edge }) => (
      <>
        <Caller edge={edge} /> in {edge.caller_cluster}
      </>
    ),
  },
  { title: "Example", kind: "long", cell: (row) => <span class="mono">{row.example}</span> },
  numberColumn("Count", (row) => row.count),
];

export function FailureTable(props: { label: string; rows: FailureRow[]; empty: string }) {
  return (
    <Table
      {...props}
      columns={FAILURE_COLUMNS}
      rowKey={(row) => `${edgeKey(row.edge)} ${row.reason}`}
      limit={10}
    />
  );
}

export function Failures({ callers }: { callers: EdgeStats[] }) {
  const rows = failureRows(callers);
  return rows.length === 0 ? null : (
    <Panel title="Failures">
      <FailureTable label="Failures" rows={rows} empty="" />
    </Panel>
  );
}

interface EndpointRow {
  id: string;
  cluster: string;
  health?: string;
  host?: string | null;
  zone?: string | null;
  traffic?: TrafficSummary;
}

const ENDPOINT_LEVELS: Record<string, Level | undefined> = {
  healthy: "ok",
  draining: "warning",
  unhealthy: "critical",
};
const endpointLevel = (row: EndpointRow) => ENDPOINT_LEVELS[row.health ?? ""] ?? "idle";
const endpointKey = (row: EndpointRow) => `${row.cluster} ${row.id}`;

const ENDPOINT_COLUMNS: Column<EndpointRow>[] = [
  {
    title: "Workload",
    kind: "long",
    cell: (row) => (
      <>
        {row.host} <span class={row.host ? "mono muted" : "mono"}>{row.id}</span>
      </>
    ),
    order: (row) => row.host ?? row.id,
  },
  {
    title: "Health",
    cell: (row) => <Status level={endpointLevel(row)} text={row.health ?? "unknown"} />,
  },
  textColumn("Cluster", (row) => row.cluster),
  textColumn("Zone", (row) => row.zone ?? NONE),
  ...trafficColumns<EndpointRow>(),
];

export function Endpoints({ activity, detail }: Props) {
  const endpoints = new Map<string, EndpointRow>(
    activity.endpoints.map((row) => [endpointKey(row), row]),
  );
  for (const { cluster, endpoints: registered } of detail?.offers ?? []) {
    for (const { workload: id, zone, health } of registered) {
      const key = endpointKey({ id, cluster });
      endpoints.set(key, { ...endpoints.get(key), id, cluster, zone, health });
    }
  }
  const order = (row: EndpointRow) => Math.min(rank(row), RANK[endpointLevel(row)]);
  return (
    <Panel title="Endpoints" note="traffic of at most the last minute">
      <Table
        label="Endpoints"
        columns={ENDPOINT_COLUMNS}
        rows={[...endpoints.values()].sort((a, b) => order(a) - order(b))}
        rowKey={endpointKey}
        empty="No endpoint is known. Those of linked clusters are known only while they are in use."
        limit={10}
      />
    </Panel>
  );
}
