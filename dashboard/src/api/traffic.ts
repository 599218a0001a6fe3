// The admin API's types for traffic and diagnosis. gateway/api/src documents their fields.

export interface TrafficSummary {
  requests: number;
  failed_requests: number;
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
  failures: FailureInfo[];
}

export interface FailureInfo {
  reason: string;
  count: number;
  example: string;
}

export interface StatsResponse {
  at: number;
  window_seconds: number;
  clusters: ClusterStats[];
  services: ServiceStats[];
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
  history: TrafficPoint[];
  recent: TrafficPoint[];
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
  trace_id: string | null;
}

export interface Diagnosis {
  cluster: string;
  at: number;
  checks: number;
  causes: DiagnosedCause[];
}

export interface DiagnosedCause {
  reason: string;
  severity: string;
  location: { kind: string; name: string; cluster: string; service: string | null };
  summary: string;
  detail: string;
  remedy: string;
  since: number | null;
  affected: string[];
}
