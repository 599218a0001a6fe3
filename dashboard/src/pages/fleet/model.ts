// Joins members, links, evacuations and statistics into one row per cluster and per service.

import type { EvacuationInfo, FederationMemberInfo } from "../../api/fleet";
import type { LinkInfo } from "../../api/mesh";
import type { ClusterStats } from "../../api/traffic";
import { matches } from "../../components/controls";
import {
  type Health,
  isProblem,
  type Level,
  linkHealth,
  type Totals,
  totals,
  worst,
} from "../../health";
import { groupBy, type MapService, urgency } from "../map/model";

/** Some services, or the copies of one, with problems first. */
export interface ServiceGroup {
  name: string;
  services: MapService[];
  unhealthy: number;
  level: Level;
  sum: Totals;
}

export interface FleetCluster extends ServiceGroup {
  region: string;
  role: string;
  /** As `KEY=VALUE`. */
  labels: string[];
  link?: LinkInfo;
  /** That of the link, or why there is none. */
  health: Health;
  evacuations: EvacuationInfo[];
}

interface Sources {
  members: FederationMemberInfo[];
  links: LinkInfo[];
  clusters: ClusterStats[];
  services: MapService[];
  evacuations: EvacuationInfo[];
}

const UNLINKED: Record<string, Health | undefined> = {
  self: { level: "ok", text: "this cluster" },
  refused: { level: "idle", text: "refused" },
  "refused-by-peer": { level: "idle", text: "refuses this cluster" },
  pending: { level: "warning", text: "pending" },
};

function group(name: string, services: MapService[]): ServiceGroup {
  const levels = services.map(({ health }) => health.level);
  services.sort((a, b) => urgency(a.health.level) - urgency(b.health.level));
  return {
    name,
    services,
    unhealthy: levels.filter(isProblem).length,
    level: worst(levels),
    sum: totals(services),
  };
}

function stateHealth(state: string, link?: LinkInfo): Health {
  if (link?.state === state) return linkHealth(link);
  return UNLINKED[state] ?? { level: state === "up" ? "ok" : "critical", text: state };
}

function role(member?: FederationMemberInfo, link?: LinkInfo): string {
  const isPairwise = member ? member.pairwise : link && !link.federated;
  const parts = [
    member && (member.admitter ? "admitter" : "member"),
    isPairwise && "pairwise link",
  ];
  return parts.filter(Boolean).join(", ");
}

/** This cluster, then those with problems or evacuations, then the others by name. */
export function fleetClusters(sources: Sources): FleetCluster[] {
  const index = <T extends { cluster: string | null }>(all: T[]) =>
    groupBy(all, ({ cluster }) => cluster ?? "");
  const [members, links] = [index(sources.members), index(sources.links)];
  const [services, evacuations] = [index(sources.services), index(sources.evacuations)];
  const own = sources.clusters.filter(({ local }) => local);
  const all = index([...own, ...sources.members, ...sources.links]);
  const rows = [...all].map(([name, [{ region }]]): FleetCluster => {
    const [member, link] = [members.get(name)?.[0], links.get(name)?.[0]];
    return {
      ...group(name, services.get(name) ?? []),
      region,
      role: role(member, link),
      labels: Object.entries(member?.labels ?? {}).map((label) => label.join("=")),
      link,
      health: stateHealth(member?.state ?? link?.state ?? "self", link),
      evacuations: evacuations.get(name) ?? [],
    };
  });
  const rank = ({ health, level, evacuations }: FleetCluster) =>
    health === UNLINKED.self
      ? -1
      : urgency(worst([health.level, level, evacuations.length > 0 ? "warning" : "ok"]));
  return rows.sort((a, b) => rank(a) - rank(b) || (a.name < b.name ? -1 : 1));
}

/** A word with `=` must be a whole label, so that `env=prod` does not select `env=production`. */
export function selectsCluster(search: string, row: FleetCluster): boolean {
  const text = [row.name, row.region, row.role, row.health.text, ...row.labels].join(" ");
  return search
    .split(" ")
    .every((word) => (/=./.test(word) ? row.labels.includes(word) : matches(word, text)));
}

/** The services of `clusters`, with problems first. */
export function fleetServices(clusters: FleetCluster[]): ServiceGroup[] {
  const copies = groupBy(
    clusters.flatMap(({ services }) => services),
    ({ service }) => service,
  );
  return [...copies]
    .map(([name, services]) => group(name, services))
    .sort((a, b) => urgency(a.level) - urgency(b.level) || (a.name < b.name ? -1 : 1));
}
