// The map: clusters and links, who calls whom, and the services of each cluster.

import { useMemo } from "preact/hooks";
import type { LinkInfo } from "../api/mesh";
import { FAST, useApi } from "../api/polling";
import type { DiagnosedCause, EdgesResponse, StatsResponse } from "../api/traffic";
import { useDiagnosis } from "../components/Causes";
import { Checkbox, Search, Select, useWindow, WindowSelect } from "../components/controls";
import { Deferred } from "../components/Deferred";
import { Empty, Loaded, Page } from "../components/layout";
import { count, plural } from "../format";
import { useParameter } from "../router";
import { CallGraph } from "./map/CallGraph";
import { ClusterCard } from "./map/ClusterCard";
import { groupByCluster, type MapService, namespaceOf, selects, withHealth } from "./map/model";
import { Topology } from "./map/Topology";

/** Up to this many services, namespaces start expanded. */
const EXPAND_UP_TO = 60;

function Filters({ services }: { services: MapService[] }) {
  const [search, setSearch] = useParameter("search");
  const [namespace, setNamespace] = useParameter("namespace");
  const [problems, setProblems] = useParameter("problems");
  const known = useMemo(
    () => new Set(services.map(({ service }) => namespaceOf(service))),
    [services],
  );
  const names = new Set([namespace, ...known]);
  names.delete("");
  return (
    <>
      <Search label="Search services" value={search} onChange={setSearch} />
      <Select
        label="Namespace"
        value={namespace}
        onChange={setNamespace}
        options={[
          ["", "All namespaces"],
          ...[...names].sort().map((name): [string, string] => [name, name]),
        ]}
      />
      <WindowSelect />
      <Checkbox
        label="Problems only"
        value={problems !== ""}
        onChange={(on) => setProblems(on ? "1" : "")}
      />
    </>
  );
}

function useFilter() {
  const [search] = useParameter("search");
  const [namespace] = useParameter("namespace");
  const [problems] = useParameter("problems");
  return useMemo(
    () => ({ search, namespace, problemsOnly: problems !== "" }),
    [search, namespace, problems],
  );
}

/** The causes, as the same value until one that affects the map changes. */
function useCauses(): DiagnosedCause[] {
  const causes = useDiagnosis().data?.causes ?? [];
  const key = JSON.stringify(
    causes.map(({ reason, severity, location, symptoms }) => [
      reason,
      severity,
      location,
      symptoms?.map((symptom) => symptom.location),
    ]),
  );
  // eslint-disable-next-line react-hooks/exhaustive-deps -- `key` stands for `causes`
  return useMemo(() => causes, [key]);
}

export function MapPage() {
  const seconds = useWindow();
  const stats = useApi<StatsResponse>(`/v1/stats?window=${seconds}`);
  const edges = useApi<EdgesResponse>(`/v1/edges?window=${seconds}`);
  const links = useApi<LinkInfo[]>("/v1/links", FAST).data;
  const [filter, causes] = [useFilter(), useCauses()];
  const services = useMemo(
    () => withHealth(stats.data?.services ?? [], causes),
    [stats.data, causes],
  );
  const selected = useMemo(
    () => services.filter((row) => selects(filter, row.service, row.cluster, row.health.level)),
    [services, filter],
  );
  const clusters = stats.data?.clusters;
  // Reusing the elements skips their rendering when only other data has changed.
  const cards = useMemo(
    () =>
      groupByCluster(clusters ?? [], selected).map((cluster) => (
        <Deferred key={cluster.name}>
          <ClusterCard cluster={cluster} expanded={selected.length <= EXPAND_UP_TO} />
        </Deferred>
      )),
    [clusters, selected],
  );
  const topology = useMemo(
    () => <Topology clusters={clusters ?? []} links={links ?? []} services={services} />,
    [clusters, links, services],
  );
  const graph = useMemo(
    () => <CallGraph edges={edges} services={services} filter={filter} />,
    [edges, services, filter],
  );
  const shown = selected.length < services.length ? `${count(selected.length)} of ` : "";
  const note =
    clusters &&
    `${shown}${plural(services.length, "service")} in ${plural(clusters.length, "cluster")}`;
  return (
    <Page title="Map" note={note} controls={<Filters services={services} />}>
      <Loaded from={stats}>
        {() => (
          <>
            <div class="diagrams">
              <Deferred>{topology}</Deferred>
              <Deferred>{graph}</Deferred>
            </div>
            {cards.length > 0 ? (
              <div class="clusters">{cards}</div>
            ) : (
              <Empty>No service matches.</Empty>
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}
