// The admin API's types for the state of the mesh. gateway/api/src documents their fields.

import type { EvacuationInfo } from "./fleet";

export interface StatusResponse {
  cluster: string;
  node: string;
  names: Record<string, string | undefined>;
  release: string;
  region: string;
  ready: boolean;
  not_ready: string[];
  registry: {
    leader: string | null;
    writable: boolean;
    term: number;
    revision: number;
    voters: string[];
    learners: string[];
  };
  workloads: number;
  services: number;
  imports: number;
  links: { cluster: string; state: string }[];
  federation?: { name: string; state: string; members: number; connected: number };
  evacuations?: EvacuationInfo[];
  packets: { received: number; forwarded: number; dropped: Record<string, number> };
  svid_expires_at: number;
  /** Set if the credential is limited to these namespaces. */
  namespaces?: string[];
}

export interface GatewayDetail {
  node: string;
  name: string | null;
  role: string;
  registry: string;
  zone: string;
  cluster_addrs: string[];
  alive: boolean | null;
  rtt_us: number | null;
  draining: boolean;
  lag: number | null;
  attached: number | null;
  packets_per_second: number | null;
  release: string | null;
  up_seconds: number | null;
  heard_ms_ago: number | null;
}

export interface LinkInfo {
  cluster: string;
  trust_domain: string;
  region: string;
  state: string;
  stale_for: number | null;
  established_at: number;
  federated?: boolean;
  imports: number;
  exports: number;
  refused: string[];
  gateways: LinkGatewayInfo[];
  roots: string[];
  release: string | null;
  paused: boolean;
  peer_paused: boolean;
  merge_namespaces: string[];
  stale: string | { "eject-after": { seconds: number } };
  transit: boolean;
  via: string[];
  paths: LinkPathInfo[];
  path_choice: string;
}

export interface LinkPathInfo {
  name: string;
  state: string;
  preferred: boolean;
  rtt_us: number | null;
  loss: number | null;
  bytes_per_second: number | null;
}

export interface LinkGatewayInfo {
  load_balanced: boolean;
  node: string;
  addr: string;
  transport: string | null;
  ports: [number, number];
  rtt_us: number | null;
  loss_in: number | null;
  loss_out: number | null;
  verdict: string | null;
}

export interface CaInfo {
  trust_domain: string;
  roots: { fingerprint: string; state: string; in_use: boolean; not_after: number | null }[];
  intermediates: string[];
  activated_at: number;
  rotating: boolean;
  waits_for: string[];
  warning: string | null;
}

export interface RevocationInfo {
  subject: string;
  issued_before: number;
  ends_at: number;
  by: string;
}

export interface AuditEntryInfo {
  revision: number;
  at: number;
  by: string;
  command: string;
  subject: string;
  refused: string | null;
}

export interface SidecarInfo {
  id: string;
  identity: string;
  host: string;
  clock_offset_seconds: number;
  svid_expires_at: number;
  cpu_wait_percent: number;
  gateway_rtt_us: number | null;
  transport: string;
  problems: { reason: string; text: string }[];
}

export interface ServiceDetail {
  offers: OfferDetail[];
  left_out: { cluster: string; why: string }[];
}

export interface OfferDetail {
  cluster: string;
  origin: string;
  ports: string[];
  exported_to: string[];
  endpoints: { workload: string; zone: string; health: string }[];
}

export interface ResourceDocument<Spec> {
  metadata: { name: string };
  spec: Spec;
}

export interface RouteSpec {
  parentRefs?: { name: string }[];
  rules?: Record<string, unknown>[];
}

export interface AccessPolicySpec {
  service?: string;
  mode?: string;
  jwt?: { issuer: string }[];
  externalAuth?: unknown;
  rules?: { action: string; from?: unknown; to?: unknown; when?: unknown }[];
}

export interface AccessReport {
  refusals: { service: string; policies: string[]; caller: string; count: number; last: string }[];
}
