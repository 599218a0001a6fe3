// The federation's members and the other linked clusters, their services, and evacuations.

import { useMemo } from "preact/hooks";
import type { EvacuationInfo, FederationInfo } from "../api/fleet";
import type { LinkInfo } from "../api/mesh";
import { FAST, useApi } from "../api/polling";
import type { StatsResponse } from "../api/traffic";
import { useCauses } from "../components/Causes";
import { matches, Search } from "../components/controls";
import { Evacuations, isActive } from "../components/Evacuations";
import {
  Empty,
  Facts,
  Gaps,
  Loaded,
  Mark,
  Message,
  Page,
  Panel,
  Status,
} from "../components/layout";
import { type Column, numberColumn, Table, textColumn } from "../components/Table";
import { ServiceLink, Success } from "../components/traffic";
import { count, list, micros, NONE, rate } from "../format";
import { linkQuality, RANK } from "../health";
import { useParameter } from "../router";
import {
  type FleetCluster,
  fleetClusters,
  fleetServices,
  selectsCluster,
  type ServiceGroup,
} from "./fleet/model";
import { withHealth } from "./map/model";

const FIRST_CLUSTERS = 50;
const LISTED_CLUSTERS = 8;

function Labels({ labels }: { labels: string[] }) {
  const [search, setSearch] = useParameter("search");
  const words = search.split(" ").filter(Boolean);
  const toggled = (label: string) =>
    words.includes(label) ? words.filter((word) => word !== label) : [...words, label];
  if (labels.length === 0) return <>{NONE}</>;
  return (
    <ul class="chips">
      {labels.map((label) => (
        <li key={label}>
          <button
            aria-pressed={words.includes(label)}
            onClick={() => setSearch(toggled(label).join(" "))}
          >
            {label}
          </button>
        </li>
      ))}
    </ul>
  );
}

const TRAFFIC_COLUMNS: Column<ServiceGroup>[] = [
  {
    ...numberColumn("Unhealthy", (row) => row.unhealthy),
    cell: (row) => (
      <span class={`value ${row.level}`}>{row.unhealthy ? count(row.unhealthy) : NONE}</span>
    ),
  },
  numberColumn("Rate", (row) => row.sum.perSecond, rate),
  {
    ...numberColumn("Success", (row) => -(row.sum.success ?? 2)),
    cell: (row) => <Success of={row.sum} />,
  },
];

const CLUSTER_COLUMNS: Column<FleetCluster>[] = [
  {
    title: "Cluster",
    cell: ({ name, link }) =>
      link ? <a href={`#/links?search=${encodeURIComponent(name)}`}>{name}</a> : name,
    order: (row) => row.name,
  },
  {
    title: "Status",
    cell: ({ health, link, evacuations }) => (
      <>
        <Status {...health} />
        {!!link?.via.length && ` via ${list(link.via)}`}
        {evacuations.map(({ zone, percent }, index) => (
          <p key={index} class="value warning">
            {zone && `${zone}: `}
            {percent}% evacuated
          </p>
        ))}
      </>
    ),
    order: (row) => RANK[row.health.level],
  },
  textColumn("Region", (row) => row.region),
  textColumn("Role", (row) => row.role || NONE),
  { title: "Labels", kind: "long", cell: (row) => <Labels labels={row.labels} /> },
  numberColumn("RTT", ({ link }) => link && linkQuality(link).rttUs, micros),
  numberColumn("Services", (row) => row.services.length),
  ...TRAFFIC_COLUMNS,
];

const SERVICE_COLUMNS: Column<ServiceGroup>[] = [
  { title: "Service", cell: (row) => <ServiceLink service={row.name} />, order: (row) => row.name },
  {
    title: "Runs in",
    kind: "long",
    cell: ({ services }) => (
      <ul class="chips">
        {services.slice(0, LISTED_CLUSTERS).map(({ cluster, health }) => (
          <li key={cluster}>
            <Mark level={health.level} label={health.text} />
            {cluster}
          </li>
        ))}
        {services.length > LISTED_CLUSTERS && <li>and {services.length - LISTED_CLUSTERS} more</li>}
      </ul>
    ),
  },
  numberColumn("Clusters", (row) => row.services.length),
  ...TRAFFIC_COLUMNS,
];

function Federation({ of }: { of: FederationInfo }) {
  const { name, state, members, merge_namespaces: merged } = of;
  const connected = members.filter((member) => member.state === "up").length;
  const admitters = members.filter((member) => member.admitter).map(({ cluster }) => cluster);
  return (
    <Panel title="Federation" note={name}>
      {state === "member" ? (
        <Facts
          facts={{
            Members: count(members.length),
            Connected: `${connected} of ${members.length - 1} others`,
            Admitters: list(admitters, LISTED_CLUSTERS),
            Refused: list(of.refused, LISTED_CLUSTERS),
            "Merged namespaces": merged.includes("*") ? "all" : list(merged, LISTED_CLUSTERS),
            "Exports held back from members": count(of.held_exports),
          }}
        />
      ) : (
        <Empty>
          This cluster {state === "removed" ? "was removed from its" : "is in no"} federation. Enter
          one with <code>causeway federation create</code> or <code>causeway federation join</code>.
        </Empty>
      )}
      {of.problems.map((problem) => (
        <p key={problem} class="empty value warning">
          <Mark level="warning" />
          <Message text={problem} />
        </p>
      ))}
    </Panel>
  );
}

function Services({ of }: { of: FleetCluster[] }) {
  const [search, setSearch] = useParameter("service");
  const all = useMemo(() => fleetServices(of), [of]);
  return (
    <Panel
      title="Services"
      note={`${count(all.length)} in the clusters above, last minute`}
      controls={<Search label="Search services" value={search} onChange={setSearch} />}
    >
      <Table
        label="Services"
        columns={SERVICE_COLUMNS}
        rows={all.filter((row) => matches(search, row.name))}
        rowKey={(row) => row.name}
        empty={search ? "No service matches." : "They offer no service here."}
      />
    </Panel>
  );
}

export function FleetPage() {
  const federation = useApi<FederationInfo>("/v1/federation");
  const evacuations = useApi<EvacuationInfo[]>("/v1/evacuations", FAST).data;
  const links = useApi<LinkInfo[]>("/v1/links").data;
  const stats = useApi<StatsResponse>("/v1/stats");
  const [search, setSearch] = useParameter("search");
  const causes = useCauses();
  const services = useMemo(
    () => withHealth(stats.data?.services ?? [], causes),
    [stats.data, causes],
  );
  const all = useMemo(
    () =>
      fleetClusters({
        members: federation.data?.members ?? [],
        links: links ?? [],
        clusters: stats.data?.clusters ?? [],
        services,
        evacuations: evacuations?.filter(isActive) ?? [],
      }),
    [federation.data, links, stats.data, services, evacuations],
  );
  const selected = useMemo(() => all.filter((row) => selectsCluster(search, row)), [all, search]);
  const silent = stats.data?.clusters.flatMap((it) => (it.incomplete ? [it.cluster] : [])) ?? [];
  const unanswered = `the figures for ${list(silent, LISTED_CLUSTERS)} only cover calls from here`;
  return (
    <Page
      title="Fleet"
      note="Other clusters reveal only the services that they export to this one."
    >
      <Loaded from={federation}>{(data) => <Federation of={data} />}</Loaded>
      <Evacuations all={evacuations} />
      <Gaps of={[stats.data, { gaps: silent.length > 0 ? [unanswered] : [] }]} />
      <Loaded from={stats}>
        {() => (
          <>
            <Panel
              title="Clusters"
              note={`${search && `${selected.length} of `}${all.length}, problems first`}
              controls={<Search label="Search clusters" value={search} onChange={setSearch} />}
            >
              <Table
                label="Clusters"
                columns={CLUSTER_COLUMNS}
                rows={selected}
                rowKey={(row) => row.name}
                limit={FIRST_CLUSTERS}
                empty="No cluster matches."
              />
            </Panel>
            <Services of={selected} />
          </>
        )}
      </Loaded>
    </Page>
  );
}
