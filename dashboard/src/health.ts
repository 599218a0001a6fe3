// Decides what is highlighted as a problem.

import type { GatewayDetail, LinkInfo } from "./api/mesh";
import type {
  CauseSymptom,
  DiagnosedCause,
  EdgeStats,
  FailureInfo,
  ServiceStats,
  TrafficSummary,
} from "./api/traffic";

export type Level = "critical" | "warning" | "ok" | "idle";

export interface Health {
  level: Level;
  text: string;
}

/** Success ratios below which traffic is highlighted. */
const CRITICAL_BELOW = 0.95;
const WARNING_BELOW = 0.995;
/** So is traffic in which nothing has ended while a request has waited this long. */
const LONG_WAIT_MS = 5000;
/** And traffic with this share of shed requests. */
const SHEDDING_FROM = 0.01;

/** For sorting problems first. */
export const RANK: Record<Level, number> = { critical: 0, warning: 1, ok: 2, idle: 3 };

export function isProblem(level: Level): boolean {
  return RANK[level] < RANK.ok;
}

export function worst(levels: Level[]): Level {
  return levels.reduce((a, b) => (RANK[b] < RANK[a] ? b : a), "idle");
}

function ratioLevel(ratio: number | null): Level {
  if (ratio === null) return "idle";
  return ratio < CRITICAL_BELOW ? "critical" : ratio < WARNING_BELOW ? "warning" : "ok";
}

/** An unknown service, port or address does not count, because it may just have been removed. */
export function isClientError({ party, reason }: FailureInfo): boolean {
  return party === "client" && !reason.endsWith("-unknown");
}

/** Failures that the callers caused, and shed requests, are at most a warning. */
export function successHealth({ success, serviceSuccess, shed }: Totals): Health {
  const level = ratioLevel(serviceSuccess);
  if (isProblem(level)) return { level, text: level === "critical" ? "failing" : "some failures" };
  if (shed >= SHEDDING_FROM) return { level: "warning", text: "shedding" };
  if (isProblem(ratioLevel(success))) return { level: "warning", text: "client errors" };
  return { level, text: level === "ok" ? "healthy" : "idle" };
}

export function trafficHealth(sum: Totals): Health {
  const health = successHealth(sum);
  if (sum.overdue > 0 && health.level !== "critical") return { level: "critical", text: "overdue" };
  if (sum.waiting === 0 || health.level !== "idle") return health;
  return { level: sum.oldestMs < LONG_WAIT_MS ? "ok" : "warning", text: "waiting" };
}

export function causeLevel(cause: DiagnosedCause): Level {
  return cause.severity === "critical" ? "critical" : "warning";
}

export function causeService({ location }: CauseSymptom): string | null {
  return location.service ?? (location.kind === "service" ? location.name : null);
}

/** Whether `test` accepts the cause or one of its symptoms. */
export function concerns(cause: DiagnosedCause, test: (part: CauseSymptom) => boolean): boolean {
  return test(cause) || (cause.symptoms ?? []).some(test);
}

/** The most important cause that concerns each service, by its name and cluster. */
type CauseIndex = Map<string | null, Map<string | null, DiagnosedCause>>;

export function indexCauses(causes: DiagnosedCause[]): CauseIndex {
  const index: CauseIndex = new Map();
  for (const cause of causes.toReversed())
    for (const part of [cause, ...(cause.symptoms ?? [])]) {
      const clusters = index.get(causeService(part)) ?? new Map<string | null, DiagnosedCause>();
      index.set(causeService(part), clusters.set(part.location.cluster, cause));
    }
  return index;
}

export function serviceHealth(stats: ServiceStats, causes?: CauseIndex): Health {
  const { traffic, endpoints, healthy_endpoints: healthy } = stats;
  const health = trafficHealth(totals([stats]));
  const cause = causes?.get(stats.service)?.get(stats.cluster);
  if (stats.unreachable) return { level: "critical", text: "unreachable" };
  if (endpoints > 0 && healthy === 0) return { level: "critical", text: "no healthy endpoint" };
  if (health.level === "critical") return health;
  if (cause) return { level: causeLevel(cause), text: cause.reason.replaceAll("-", " ") };
  if (health.level === "warning") return health;
  if (healthy < endpoints) return { level: "warning", text: "degraded" };
  if (health.level === "ok") return health;
  if (traffic.bytes_per_second > 0) return { level: "ok", text: "healthy" };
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
export function magnitude(rate: number): number {
  return Math.floor(Math.log10(1 + rate));
}

export interface Totals {
  perSecond: number;
  success: number | null;
  /** The same without the calls that failed because of their caller. */
  serviceSuccess: number | null;
  /** The share of requests that got 429 or RESOURCE_EXHAUSTED. They do not lower `success`. */
  shed: number;
  /** Percentiles cannot be added up, so this is the highest one. */
  p99: number | null;
  waiting: number;
  overdue: number;
  oldestMs: number;
}

export function totals(items: { traffic?: TrafficSummary }[]): Totals {
  let [rate, all, failed, clientErrors, waiting, overdue, oldestMs] = [0, 0, 0, 0, 0, 0, 0];
  let requests = 0;
  let shedRequests = 0;
  let p99: number | null = null;
  for (const { traffic } of items) {
    if (!traffic) continue;
    rate += perSecond(traffic);
    all += traffic.requests + traffic.connections;
    failed += traffic.failed_requests + traffic.failed_connections;
    requests += traffic.requests;
    shedRequests += traffic.shed_requests ?? 0;
    for (const failure of traffic.failures)
      if (isClientError(failure)) clientErrors += failure.count;
    if (traffic.p99_ms !== null) p99 = Math.max(p99 ?? 0, traffic.p99_ms);
    waiting += traffic.waiting_requests ?? 0;
    overdue += traffic.overdue_requests ?? 0;
    oldestMs = Math.max(oldestMs, traffic.oldest_waiting_ms ?? 0);
  }
  const share = (calls: number) => (calls > 0 ? (all - failed) / calls : null);
  const [success, serviceSuccess] = [share(all), share(all - clientErrors)];
  const shed = shedRequests / Math.max(requests, 1);
  return { perSecond: rate, success, serviceSuccess, shed, p99, waiting, overdue, oldestMs };
}

/** The service that stands for the caller of an edge, unless that is ambiguous. */
export function callerService({ caller_name, caller_services }: EdgeStats): string | undefined {
  if (caller_services.includes(caller_name)) return caller_name;
  return caller_services.length === 1 ? caller_services[0] : undefined;
}
