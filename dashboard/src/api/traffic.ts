// The admin API's types for traffic and diagnosis. gateway/api/src documents their fields.
// Gateways of earlier releases omit the optional ones.

export interface TrafficSummary {
  requests: number;
  failed_requests: number;
  shed_requests?: number;
  connections: number;
  failed_connections: number;
  retries: number;
  requests_per_second: number;
  connections_per_second: number;
  bytes_per_second: number;
  success_ratio: number | null;
  p50_ms: number | null;
  p95_ms: number | null;
  p99_ms: number | null;
  slow_requests: number;
  waiting_requests?: number;
  overdue_requests?: number;
  oldest_waiting_ms?: number | null;
  failures: FailureInfo[];
}

export interface FailureInfo {
  reason: string;
  party?: string;
  count: number;
  example: string;
}

export interface StatsResponse {
  at: number;
  window_seconds: number;
  clusters: ClusterStats[];
  services: ServiceStats[];
  gaps?: string[];
}

export interface ClusterStats {
  cluster: string;
  region: string;
  local: boolean;
  incomplete: string | null;
  link_bytes_per_second: number;
}

export interface ServiceStats {
  service: string;
  cluster: string | null;
  healthy_endpoints: number;
  endpoints: number;
  unreachable: boolean;
  traffic: TrafficSummary;
}

export interface EdgesResponse {
  edges: EdgeStats[];
  omitted?: number;
}

export interface EdgeStats {
  caller: string;
  caller_name: string;
  caller_cluster: string;
  caller_services: string[];
  service: string;
  cluster: string | null;
  traffic: TrafficSummary;
}

export interface ServiceActivity {
  window_seconds: number;
  clusters: ServiceStats[];
  callers: EdgeStats[];
  callees: EdgeStats[];
  endpoints: EndpointStats[];
  routes?: RequestGroupStats[];
  paths?: RequestGroupStats[];
  spills?: SpillStats[];
  history: TrafficPoint[];
  recent: TrafficPoint[];
  gaps?: string[];
}

export interface RequestGroupStats {
  name: string;
  traffic: TrafficSummary;
}

export interface EndpointStats {
  id: string;
  cluster: string;
  host: string | null;
  zone: string | null;
  traffic: TrafficSummary;
}

export interface TrafficPoint {
  at: number;
  per_second: number;
  success_ratio: number | null;
  p50_ms: number | null;
  p99_ms: number | null;
}

export interface LocalityResponse {
  window_seconds: number;
  spills: SpillStats[];
  namespaces: NamespaceBytes[];
  transfers: TransferStats[];
  gaps: string[];
}

export interface SpillStats {
  service: string;
  cluster: string;
  boundary: string;
  reason: string;
  calls: number;
  ratio: number;
}

export interface NamespaceBytes {
  namespace: string | null;
  cross_zone_bytes: number;
  cross_region_bytes: number;
}

export interface TransferStats {
  caller: TransferParty;
  server: TransferParty;
  boundary: string;
  bytes_to_server: number;
  bytes_to_client: number;
}

export interface TransferParty {
  namespace: string | null;
  region: string;
  zone: string;
}

export interface TapPage {
  events: TapEventInfo[];
  skipped: number;
  next: number;
}

export interface TapEventInfo {
  at_ms: number;
  observed_by: string;
  caller_name: string | null;
  caller_cluster: string | null;
  port: number;
  cluster: string | null;
  protocol: string;
  method: string | null;
  path: string | null;
  status: number | null;
  grpc_status: number | null;
  duration_ms: number;
  bytes_to_client: number;
  failure: string | null;
  party?: string | null;
  trace_id: string | null;
}

export interface Diagnosis {
  cluster: string;
  at: number;
  checks: number;
  causes: DiagnosedCause[];
  omitted?: number;
  gaps?: string[];
}

export interface DiagnosedCause {
  reason: string;
  severity: string;
  party?: string;
  location: CauseLocation;
  summary: string;
  detail: string;
  remedy: string;
  since: number | null;
  affected: string[];
  symptoms?: CauseSymptom[];
  omitted_affected?: number;
  omitted_symptoms?: number;
}

export type CauseSymptom = Pick<DiagnosedCause, "reason" | "location" | "summary">;

export interface CauseLocation {
  kind: string;
  name: string;
  cluster: string;
  service: string | null;
  host?: string | null;
}

export interface EgressResponse {
  observed_seconds: number;
  destinations: EgressDestination[];
  omitted: number;
}

export interface EgressDestination {
  namespace: string;
  account: string;
  host: string;
  port: number;
  connections: number;
  refused: number;
  would_refuse: number;
  failed: number;
  idle_seconds: number;
}
