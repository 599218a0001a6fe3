// Decides what is highlighted as a problem.

import type { GatewayDetail, LinkInfo } from "./api/mesh";
import type { DiagnosedCause, EdgeStats, ServiceStats, TrafficSummary } from "./api/traffic";

export type Level = "critical" | "warning" | "ok" | "idle";

export interface Health {
  level: Level;
  text: string;
}

/** Success ratios below which traffic is highlighted. */
const CRITICAL_BELOW = 0.95;
const WARNING_BELOW = 0.995;

/** For sorting problems first. */
export const RANK: Record<Level, number> = { critical: 0, warning: 1, ok: 2, idle: 3 };

export function isProblem(level: Level): boolean {
  return RANK[level] < RANK.ok;
}

export function worst(levels: Level[]): Level {
  return levels.reduce((a, b) => (RANK[b] < RANK[a] ? b : a), "idle");
}

export function successLevel(ratio: number | null): Level {
  if (ratio === null) return "idle";
  return ratio < CRITICAL_BELOW ? "critical" : ratio < WARNING_BELOW ? "warning" : "ok";
}

export function causeLevel(cause: DiagnosedCause): Level {
  return cause.severity === "critical" ? "critical" : "warning";
}

export function causeService({ location }: DiagnosedCause): string | null {
  return location.service ?? (location.kind === "service" ? location.name : null);
}

export function serviceHealth(stats: ServiceStats, causes: DiagnosedCause[]): Health {
  const { traffic, endpoints, healthy_endpoints: healthy } = stats;
  const success = successLevel(traffic.success_ratio);
  const cause = causes.find(
    (cause) => causeService(cause) === stats.service && cause.location.cluster === stats.cluster,
  );
  if (stats.unreachable) return { level: "critical", text: "unreachable" };
  if (endpoints > 0 && healthy === 0) return { level: "critical", text: "no healthy endpoint" };
  if (success === "critical") return { level: success, text: "failing" };
  if (cause) return { level: causeLevel(cause), text: cause.reason.replaceAll("-", " ") };
  if (success === "warning") return { level: success, text: "some failures" };
  if (healthy < endpoints) return { level: "warning", text: "degraded" };
  if (success === "ok" || traffic.bytes_per_second > 0) return { level: "ok", text: "healthy" };
  return { level: "idle", text: endpoints === 0 ? "no endpoints" : "idle" };
}

export function gatewayHealth(gateway: GatewayDetail): Health {
  if (gateway.alive === false) return { level: "critical", text: "down" };
  return gateway.draining ? { level: "warning", text: "draining" } : { level: "ok", text: "up" };
}

export function linkHealth(link: LinkInfo): Health {
  if (link.state === "paused") return { level: "idle", text: "paused" };
  if (link.state !== "up") return { level: "critical", text: link.state };
  const down = link.gateways.filter((gateway) => gateway.transport === null).length;
  if (down === 0 || link.via.length > 0) return { level: "ok", text: "up" };
  return { level: "warning", text: `${down} of ${link.gateways.length} gateways down` };
}

/** The lowest RTT and the highest loss among the gateways that respond. */
export function linkQuality(link: LinkInfo): { rttUs: number | null; loss: number | null } {
  const gateways = link.gateways.filter((gateway) => gateway.transport !== null);
  const rtts = gateways.flatMap((gateway) => gateway.rtt_us ?? []);
  const losses = gateways.flatMap((g) => [g.loss_in, g.loss_out]).filter((loss) => loss !== null);
  return {
    rttUs: rtts.length > 0 ? Math.min(...rtts) : null,
    loss: losses.length > 0 ? Math.max(...losses) / 100 : null,
  };
}

export function perSecond(traffic: TrafficSummary): number {
  return traffic.requests_per_second + traffic.connections_per_second;
}

/** The rate's order of magnitude. Rows that are sorted by it rarely swap places. */
export function magnitude(traffic: TrafficSummary): number {
  return Math.floor(Math.log10(1 + perSecond(traffic)));
}

export interface Totals {
  perSecond: number;
  success: number | null; /** Percentiles cannot be added up, so this is the highest one. */
  p99: number | null;
}

export function totals(items: { traffic: TrafficSummary }[]): Totals {
  let [rate, all, failed] = [0, 0, 0];
  let p99: number | null = null;
  for (const { traffic } of items) {
    rate += perSecond(traffic);
    all += traffic.requests + traffic.connections;
    failed += traffic.failed_requests + traffic.failed_connections;
    if (traffic.p99_ms !== null) p99 = Math.max(p99 ?? 0, traffic.p99_ms);
  }
  return { perSecond: rate, success: all > 0 ? 1 - failed / all : null, p99 };
}

/** The service that stands for the caller of an edge, unless that is ambiguous. */
export function callerService({ caller_name, caller_services }: EdgeStats): string | undefined {
  if (caller_services.includes(caller_name)) return caller_name;
  return caller_services.length === 1 ? caller_services[0] : undefined;
}
