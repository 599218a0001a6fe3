// This cluster above its linked clusters, by region, with the quality of each link.

import type { LinkInfo } from "../../api/mesh";
import type { ClusterStats } from "../../api/traffic";
import { Mark, Panel, Status } from "../../components/layout";
import { list, micros, percent, plural, throughput } from "../../format";
import { isProblem, linkHealth, linkQuality, worst } from "../../health";
import { useParameter } from "../../router";
import { groupBy, type MapService } from "./model";

function Cluster({ stats, services = [] }: { stats: ClusterStats; services?: MapService[] }) {
  const [search, setSearch] = useParameter("search");
  const levels = services.map(({ health }) => health.level);
  const [level, problems] = [worst(levels), levels.filter(isProblem).length];
  const isSelected = search === stats.cluster;
  return (
    <button
      class={`node ${level}`}
      aria-pressed={isSelected}
      onClick={() => setSearch(isSelected ? "" : stats.cluster)}
    >
      <strong>
        <Mark level={level} />
        {stats.cluster}
      </strong>
      <span class={problems > 0 ? `value ${level}` : "muted"}>
        {problems > 0
          ? `${problems} of ${services.length} unhealthy`
          : plural(services.length, "service")}
      </span>
    </button>
  );
}

function Link({ stats, link }: { stats: ClusterStats; link?: LinkInfo }) {
  const health = link && linkHealth(link);
  const quality = link && linkQuality(link);
  return (
    <div class={`link ${health?.level ?? "idle"}`}>
      <a href="#/links">
        <span class="hidden">Link to {stats.cluster}: </span>
        {health && health.level !== "ok" && <Status {...health} />}
        {link && link.via.length > 0 && <span>via {list(link.via)}</span>}
        <span>{micros(quality?.rttUs)} RTT</span>
        <span>{percent(quality?.loss)} loss</span>
        <span>{throughput(stats.link_bytes_per_second)}</span>
      </a>
    </div>
  );
}

export function Topology(props: {
  clusters: ClusterStats[];
  links: LinkInfo[];
  services: MapService[];
}) {
  const services = groupBy(props.services, (row) => row.cluster ?? "");
  const local = props.clusters.find((stats) => stats.local);
  const regions = [
    ...groupBy(
      props.clusters.filter((stats) => !stats.local),
      (stats) => stats.region,
    ),
  ].sort(([a], [b]) => (a < b ? -1 : 1));
  return (
    <Panel title="Clusters and links">
      <div class="scroll">
        <div class="topology">
          {local && (
            <div class="region local">
              <span class="region-name">{local.region}</span>
              <Cluster stats={local} services={services.get(local.cluster)} />
            </div>
          )}
          {regions.length > 0 && (
            <div class="peers">
              {regions.map(([region, clusters]) => (
                <div key={region} class="region" role="group" aria-label={`Region ${region}`}>
                  <div class="members">
                    {clusters.map((stats) => (
                      <div key={stats.cluster} class="peer">
                        <Link
                          stats={stats}
                          link={props.links.find(({ cluster }) => cluster === stats.cluster)}
                        />
                        <Cluster stats={stats} services={services.get(stats.cluster)} />
                      </div>
                    ))}
                  </div>
                  <span class="region-name">{region}</span>
                </div>
              ))}
            </div>
          )}
        </div>
      </div>
    </Panel>
  );
}
