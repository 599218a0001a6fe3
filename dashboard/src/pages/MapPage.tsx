// The map: clusters and links, who calls whom, and the services of each cluster.

import { useMemo, useState } from "preact/hooks";
import { ApiError, get } from "../api/client";
import type { LinkInfo, StatusResponse } from "../api/mesh";
import { FAST, NORMAL, useApi, useClusterList, usePolled } from "../api/polling";
import type { EdgesResponse, StatsResponse } from "../api/traffic";
import { useCauses } from "../components/Causes";
import { Checkbox, Search, Select, useWindow, WindowSelect } from "../components/controls";
import { Deferred } from "../components/Deferred";
import { Evacuations, isActive } from "../components/Evacuations";
import { Empty, Gaps, InParts, Loaded, Page } from "../components/layout";
import { count, plural } from "../format";
import { useParameter } from "../router";
import { CallGraph } from "./map/CallGraph";
import { ClusterCard } from "./map/ClusterCard";
import { groupByCluster, type MapService, namespaceOf, selects, withHealth } from "./map/model";
import { Topology } from "./map/Topology";

/** Up to this many services, namespaces start expanded. */
const EXPAND_UP_TO = 60;
const MAX_EDGES = 2000;
const FIRST_CLUSTERS = 12;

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

/** In a large mesh, the gateway selects the calls, because all of them take tens of megabytes. */
function useEdges(seconds: string, matching: MapService[]) {
  const [isLarge, setLarge] = useState(false);
  const query = new URLSearchParams({ window: seconds });
  const narrow = (name: string, of: (row: MapService) => string | null) => {
    const value = isLarge && matching[0] && of(matching[0]);
    if (value && matching.every((row) => of(row) === value)) query.set(name, value);
  };
  narrow("service", (row) => row.service);
  narrow("namespace", (row) => namespaceOf(row.service));
  narrow("cluster", (row) => row.cluster);
  const path = `/v1/edges?${query.toString()}`;
  const load = () =>
    get<EdgesResponse>(`${path}&limit=${MAX_EDGES}`).catch((error: unknown) => {
      // Gateways of earlier releases refuse the limit.
      if (error instanceof ApiError && error.status === 400) return get<EdgesResponse>(path);
      throw error;
    });
  const edges = usePolled(path, load, NORMAL);
  if (edges.data?.omitted && !isLarge) setLarge(true);
  return edges;
}

export function MapPage() {
  const seconds = useWindow();
  const stats = useApi<StatsResponse>(`/v1/stats?window=${seconds}`);
  const links = useClusterList<LinkInfo>("/v1/links", FAST).data;
  const evacuations = useApi<StatusResponse>("/v1/status").data?.evacuations;
  const [filter, causes] = [useFilter(), useCauses()];
  const services = useMemo(
    () => withHealth(stats.data?.services ?? [], causes),
    [stats.data, causes],
  );
  const selected = useMemo(
    () => services.filter((row) => selects(filter, row.service, row.cluster, row.health.level)),
    [services, filter],
  );
  const edges = useEdges(seconds, selected.length < services.length ? selected : []);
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
    () => (
      <Topology
        clusters={clusters ?? []}
        links={links ?? []}
        services={services}
        evacuations={evacuations?.filter(isActive) ?? []}
      />
    ),
    [clusters, links, services, evacuations],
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
      <Gaps of={[stats.data]} />
      <Loaded from={stats}>
        {() => (
          <>
            <div class="diagrams">
              <Deferred>{topology}</Deferred>
              <Deferred>{graph}</Deferred>
            </div>
            <Evacuations all={evacuations} expanded={0} />
            {cards.length > 0 ? (
              <div class="clusters">
                <InParts noun="clusters" size={FIRST_CLUSTERS}>
                  {cards}
                </InParts>
              </div>
            ) : (
              <Empty>No service matches.</Empty>
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}
