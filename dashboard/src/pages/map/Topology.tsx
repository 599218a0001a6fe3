// This cluster above its linked clusters, by region, with the quality of each link.

import type { EvacuationInfo } from "../../api/fleet";
import type { LinkInfo } from "../../api/mesh";
import type { ClusterStats } from "../../api/traffic";
import { evacuationNote } from "../../components/Evacuations";
import { InParts, Mark, Panel, Status } from "../../components/layout";
import { list, micros, percent, plural, throughput } from "../../format";
import { isProblem, linkHealth, linkQuality, worst } from "../../health";
import { useParameter } from "../../router";
import { groupBy, type MapService } from "./model";

/** More clusters do not fit side by side. */
const MAX_DRAWN = 12;
const FIRST_TILES = 60;

function Cluster({
  stats,
  services = [],
  link,
  evacuations = [],
}: {
  stats: ClusterStats;
  services?: MapService[];
  link?: LinkInfo;
  evacuations?: EvacuationInfo[];
}) {
  const ofLink = link && linkHealth(link);
  const [search, setSearch] = useParameter("search");
  const levels = services.map(({ health }) => health.level);
  const [level, problems] = [
    worst([...levels, ofLink?.level ?? "idle"]),
    levels.filter(isProblem).length,
  ];
  const isSelected = search === stats.cluster;
  return (
    <button
      class={`node ${level}${evacuations.length > 0 ? " evacuated" : ""}`}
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
      {link && ofLink && (
        <span class="muted">
          {ofLink.level === "ok" ? `${micros(linkQuality(link).rttUs)} RTT` : ofLink.text}
        </span>
      )}
      {evacuations.map((of) => (
        <span key={`${of.origin} ${of.zone ?? ""}`} class="value warning">
          {of.zone !== null && `${of.zone}: `}
          {of.percent}% evacuated{evacuationNote(of)}
        </span>
      ))}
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

/** Many clusters without lines: this one, those with problems, then the others by name. */
function Tiles(props: {
  clusters: ClusterStats[];
  links: LinkInfo[];
  services: Map<string, MapService[]>;
  evacuations: Map<string, EvacuationInfo[]>;
}) {
  const links = new Map(props.links.map((link) => [link.cluster, link]));
  const tiles = props.clusters.map((stats) => {
    const [link, services] = [links.get(stats.cluster), props.services.get(stats.cluster) ?? []];
    const levels = [
      link ? linkHealth(link).level : "ok",
      ...services.map((row) => row.health.level),
    ];
    const evacuations = props.evacuations.get(stats.cluster);
    const group = stats.local ? 0 : levels.some(isProblem) || evacuations ? 1 : 2;
    return { order: `${group} ${stats.cluster}`, stats, link, services, evacuations };
  });
  return (
    <Panel title="Clusters and links" note="this cluster, then problems, then by name">
      <div class="tiles">
        <InParts noun="linked clusters" size={FIRST_TILES}>
          {tiles
            .sort((a, b) => (a.order < b.order ? -1 : 1))
            .map((tile) => (
              <Cluster key={tile.stats.cluster} {...tile} />
            ))}
        </InParts>
      </div>
    </Panel>
  );
}

export function Topology(props: {
  clusters: ClusterStats[];
  links: LinkInfo[];
  services: MapService[];
  evacuations: EvacuationInfo[];
}) {
  const evacuations = groupBy(props.evacuations, (of) => of.cluster);
  const services = groupBy(props.services, (row) => row.cluster ?? "");
  if (props.clusters.length > MAX_DRAWN)
    return <Tiles {...props} services={services} evacuations={evacuations} />;
  // A region's frame grows with its tallest cluster.
  const mostEvacuations = (clusters: ClusterStats[]) =>
    Math.max(...clusters.map(({ cluster }) => evacuations.get(cluster)?.length ?? 0));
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
              <Cluster
                stats={local}
                services={services.get(local.cluster)}
                evacuations={evacuations.get(local.cluster)}
              />
            </div>
          )}
          {regions.length > 0 && (
            <div class="peers">
              {regions.map(([region, clusters]) => (
                <div
                  key={region}
                  class="region"
                  role="group"
                  aria-label={`Region ${region}`}
                  style={{ "--evacuations": mostEvacuations(clusters) }}
                >
                  <div class="members">
                    {clusters.map((stats) => (
                      <div key={stats.cluster} class="peer">
                        <Link
                          stats={stats}
                          link={props.links.find(({ cluster }) => cluster === stats.cluster)}
                        />
                        <Cluster
                          stats={stats}
                          services={services.get(stats.cluster)}
                          evacuations={evacuations.get(stats.cluster)}
                        />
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
