// Filters services, and groups them by cluster and namespace.

import type { ClusterStats, DiagnosedCause, ServiceStats } from "../../api/traffic";
import { matches } from "../../components/controls";
import {
  type Health,
  indexCauses,
  isProblem,
  type Level,
  RANK,
  serviceHealth,
  worst,
} from "../../health";

export type MapService = ServiceStats & { health: Health };

export interface MapFilter {
  search: string;
  namespace: string;
  problemsOnly: boolean;
}

export interface MapGroup {
  name: string;
  level: Level;
  services: MapService[];
}

export interface MapCluster extends MapGroup {
  stats?: ClusterStats;
  namespaces: MapGroup[];
}

export function namespaceOf(service: string): string {
  return service.slice(service.indexOf(".") + 1);
}

export function withHealth(services: ServiceStats[], causes: DiagnosedCause[]): MapService[] {
  const index = indexCauses(causes);
  return services.map((row) => ({ ...row, health: serviceHealth(row, index) }));
}

export function selects(
  filter: MapFilter,
  name: string,
  cluster: string | null,
  level: Level,
): boolean {
  return (
    (!filter.problemsOnly || isProblem(level)) &&
    (filter.namespace === "" || namespaceOf(name) === filter.namespace) &&
    matches(filter.search, `${name} ${cluster ?? ""}`)
  );
}

export function groupBy<T>(items: T[], key: (item: T) => string): Map<string, [T, ...T[]]> {
  const groups = new Map<string, [T, ...T[]]>();
  for (const item of items) {
    const group = groups.get(key(item));
    if (group) group.push(item);
    else groups.set(key(item), [item]);
  }
  return groups;
}

/** Problems come first. Healthy and idle rank alike, so that rows keep their places. */
export const urgency = (level: Level) => Math.min(RANK[level], RANK.ok);

function groups(services: MapService[], key: (service: MapService) => string): MapGroup[] {
  return [...groupBy(services, key)]
    .map(([name, members]) => ({
      name,
      level: worst(members.map(({ health }) => health.level)),
      services: members.sort((a, b) => urgency(a.health.level) - urgency(b.health.level)),
    }))
    .sort((a, b) => urgency(a.level) - urgency(b.level) || (a.name < b.name ? -1 : 1));
}

export function groupByCluster(clusters: ClusterStats[], services: MapService[]): MapCluster[] {
  const isLocal = ({ stats }: MapCluster) => Number(stats?.local ?? false);
  return groups(services, (row) => row.cluster ?? "No cluster")
    .map((group) => ({
      ...group,
      stats: clusters.find(({ cluster }) => cluster === group.name),
      namespaces: groups(group.services, (row) => namespaceOf(row.service)),
    }))
    .sort((a, b) => urgency(a.level) - urgency(b.level) || isLocal(b) - isLocal(a));
}
