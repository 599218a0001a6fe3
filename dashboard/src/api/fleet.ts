// The admin API's types for federations and evacuations. gateway/api/src documents their fields.

export interface FederationInfo {
  name: string | null;
  state: string;
  members: FederationMemberInfo[];
  refused: string[];
  merge_namespaces: string[];
  held_exports: number;
  problems: string[];
}

export interface FederationMemberInfo {
  cluster: string;
  region: string;
  labels: Record<string, string>;
  admitter: boolean;
  state: string;
  pairwise: boolean;
}

export interface EvacuationInfo {
  cluster: string;
  zone: string | null;
  origin: string;
  state: string;
  percent: number;
  by: string | null;
  started_at: number | null;
  ramp_seconds: number | null;
  expires_at: number | null;
  max_error_increase: number | null;
  ended_at: number | null;
  reason: string | null;
  services?: ImpededService[];
  progress?: EvacuationProgress;
}

export interface ImpededService {
  service: string;
  state: string;
  percent: number;
  reason: string | null;
}

export interface EvacuationProgress {
  calls_per_second: number;
  safe_to_stop: boolean;
  obstacles: string[];
}

export interface EvacuationPreview {
  services: EvacuatedService[];
  warnings?: { message: string }[];
}

export interface EvacuatedService {
  service: string;
  effect: string;
  endpoints: number;
  calls_per_second: number;
  notes: string[];
}
