// The start page: what is broken or slow, or that everything is healthy.

import { useMemo } from "preact/hooks";
import type { GatewayDetail, StatusResponse } from "../api/mesh";
import { useApi, useClusterList, useIsCurrent } from "../api/polling";
import type { Diagnosis, ServiceStats, StatsResponse } from "../api/traffic";
import { Causes, problemCount, useCauses, useDiagnosis } from "../components/Causes";
import { matches, Search } from "../components/controls";
import { Evacuations, isActive } from "../components/Evacuations";
import { Figure, Figures, Gaps, Loaded, Mark, Page, Panel, Status } from "../components/layout";
import { type Column, Table, textColumn } from "../components/Table";
import { ENDPOINTS_COLUMN, ServiceLink, shedNote, trafficColumns } from "../components/traffic";
import { clock, count, list, NONE, percent, plural, rate } from "../format";
import {
  causeLevel,
  type Health,
  isProblem,
  type Level,
  magnitude,
  perSecond,
  RANK,
  serviceHealth,
  successHealth,
  totals,
  worst,
} from "../health";
import { useParameter } from "../router";
import { withHealth } from "./map/model";

const LISTED_CLUSTERS = 5;

type Row = ServiceStats & { health: Health };

const COLUMNS: Column<Row>[] = [
  {
    title: "Service",
    cell: (row) => <ServiceLink service={row.service} />,
    order: (row) => row.service,
  },
  textColumn("Cluster", (row) => row.cluster ?? NONE),
  {
    title: "Status",
    cell: (row) => <Status {...row.health} />,
    order: (row) => RANK[row.health.level],
  },
  ENDPOINTS_COLUMN,
  ...trafficColumns<Row>(),
];

/** What the rest of the page shows as a problem, even if the diagnosis has no cause for it. */
function useObservedHealth(): Health {
  const stats = useApi<StatsResponse>("/v1/stats");
  const status = useApi<StatusResponse>("/v1/status");
  const gateways = useClusterList<GatewayDetail>("/v1/gateways");
  const diagnosis = useDiagnosis();
  if (!useIsCurrent([diagnosis, stats, status, gateways]))
    return { level: "idle", text: "The current state is unknown" };
  const parts: Record<string, Level[] | undefined> = {
    service: stats.data?.services.map((row) => serviceHealth(row).level),
    gateway: gateways.data?.map(({ alive }) => (alive === false ? "critical" : "ok")),
    link: status.data?.links.map(({ state }) =>
      ["up", "paused"].includes(state) ? "ok" : "critical",
    ),
  };
  for (const [noun, levels = []] of Object.entries(parts)) {
    const { length } = levels.filter(isProblem);
    if (length === 0) continue;
    const text = `${plural(length, noun)} ${length === 1 ? "needs" : "need"} attention`;
    return { level: worst(levels), text };
  }
  if (status.data?.federation?.state === "removed")
    return { level: "warning", text: "This cluster was removed from its federation" };
  const evacuations = status.data?.evacuations ?? [];
  if (!evacuations.every(isActive))
    return { level: "warning", text: "An evacuation was rolled back" };
  if (evacuations.length > 0)
    return {
      level: "idle",
      text: `No problem found during ${plural(evacuations.length, "evacuation")}`,
    };
  if ([diagnosis, stats].some(({ data }) => data?.gaps?.length))
    return { level: "idle", text: "No problem found, but the data is incomplete" };
  const silent = stats.data?.clusters.filter(({ incomplete }) => incomplete !== null) ?? [];
  if (silent.length === 0) return { level: "ok", text: "Everything is healthy" };
  const names = list(
    silent.map(({ cluster }) => cluster),
    LISTED_CLUSTERS,
  );
  return { level: "idle", text: `No problem found, but there is no data from ${names}` };
}

function Verdict({ diagnosis }: { diagnosis: Diagnosis }) {
  const { causes, checks, at } = diagnosis;
  const observed = useObservedHealth();
  return (
    <div class="verdict">
      <Mark level={worst([observed.level, ...causes.map(causeLevel)])} />
      <strong role="status">
        {causes.length > 0 ? plural(problemCount(diagnosis), "problem") : observed.text}
      </strong>
      <span class="muted">
        {plural(checks, "check")} at {clock(at)}
      </span>
    </div>
  );
}

function Summary({ stats }: { stats?: StatsResponse }) {
  const status = useApi<StatusResponse>("/v1/status").data;
  const gateways = useClusterList<GatewayDetail>("/v1/gateways").data;
  const all = stats && totals(stats.services);
  const share = (label: string, up?: boolean[]) => (
    <Figure label={label} level={up?.includes(false) ? "critical" : undefined}>
      {up?.length ? `${up.filter(Boolean).length} of ${up.length}` : NONE}
    </Figure>
  );
  return (
    <Figures>
      <Figure label="Requests and connections">{rate(all?.perSecond)}</Figure>
      <Figure label="Success" level={all && successHealth(all).level} note={all && shedNote(all)}>
        {percent(all?.success)}
      </Figure>
      <Figure label="Services">
        {count(stats && new Set(stats.services.map((row) => row.service)).size)}
      </Figure>
      <Figure label="Local workloads">{count(status?.workloads)}</Figure>
      {share(
        "Gateways up",
        gateways?.map((gateway) => gateway.alive !== false),
      )}
      {share(
        "Links up",
        status?.links.filter((link) => link.state !== "paused").map((link) => link.state === "up"),
      )}
      {status?.federation && (
        <Figure label={`Federation ${status.federation.name}`}>
          <a href="#/fleet">
            {status.federation.state === "member"
              ? plural(status.federation.members, "member")
              : status.federation.state}
          </a>
        </Figure>
      )}
    </Figures>
  );
}

export function OverviewPage() {
  const diagnosis = useDiagnosis();
  const stats = useApi<StatsResponse>("/v1/stats");
  const [search, setSearch] = useParameter("search");
  const status = useApi<StatusResponse>("/v1/status").data;
  const causes = useCauses();
  const all = useMemo(
    () =>
      withHealth(stats.data?.services ?? [], causes).sort(
        (a, b) =>
          RANK[a.health.level] - RANK[b.health.level] ||
          magnitude(perSecond(b.traffic)) - magnitude(perSecond(a.traffic)),
      ),
    [stats.data, causes],
  );
  const rows = useMemo(
    () => all.filter((row) => matches(search, `${row.service} ${row.cluster ?? ""}`)),
    [all, search],
  );
  return (
    <Page title="Overview">
      <Loaded from={diagnosis}>{(data) => <Verdict diagnosis={data} />}</Loaded>
      <Gaps of={[diagnosis.data, stats.data]} />
      <Evacuations all={status?.evacuations} />
      <Causes />
      <Summary stats={stats.data} />
      <Panel
        title="Services"
        note="last minute, problems first"
        controls={<Search label="Search services" value={search} onChange={setSearch} />}
      >
        <Loaded from={stats}>
          {() => (
            <Table
              label="Services"
              columns={COLUMNS}
              rows={rows}
              rowKey={(row) => `${row.service} ${row.cluster ?? ""}`}
              empty={search ? "No service matches." : "There are no services yet."}
            />
          )}
        </Loaded>
      </Panel>
    </Page>
  );
}
