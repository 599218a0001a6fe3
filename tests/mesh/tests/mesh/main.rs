//! End-to-end tests with real processes. One executable, so the tests share the cores.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test that cannot go on ends where it stands"
)]

mod access;
mod admin;
mod admin_memory;
mod assignments;
mod attestation;
mod audit;
mod backups;
mod ca_rotation;
mod changes;
mod checks;
mod clock_jumps;
mod cloud_attestation;
#[path = "../../../../gateway/sessions/src/tests/clouds.rs"]
mod clouds;
mod cluster_crash;
mod company_ca;
mod compatibility;
mod confidentiality;
mod connection_limits;
mod connection_state;
mod credentials;
mod cross_cluster_calls;
mod cross_zone_traffic;
mod damaged_directories;
mod debug_log;
mod defaults;
mod descriptions;
mod diagnosis;
mod dig;
mod disasters;
mod dns_memory;
mod dns_names;
mod docs;
mod documents;
mod drains;
mod ejections;
mod end_user_tokens;
mod evacuation;
mod failure_modes;
mod federation;
mod first_starts;
mod forwarders;
mod gateway_failover;
mod gateway_outages;
mod gateway_overload;
mod gateway_paths;
mod health;
mod hot_restart;
mod http_fixtures;
mod hung_applications;
mod idle_connections;
mod idle_links;
mod idle_sidecars;
mod incarnations;
mod ingress;
mod istio;
#[path = "../../../../gateway/sessions/src/tests/kubernetes.rs"]
mod kubernetes;
mod limited_credentials;
mod link_pause;
mod links;
mod load_balancing;
mod load_shares;
mod local_names;
mod localities;
mod log_output;
mod long_transfers;
mod malformed_input;
mod many_services;
mod membership;
mod metrics;
mod misspellings;
mod moving_hosts;
mod networks;
mod open_loop;
mod overflow;
mod platform_tier;
mod protocol_violations;
mod recovery;
mod region_failover;
mod request_authorization;
mod request_records;
mod restored_copies;
mod revocations;
mod roles;
mod rolling_restart;
mod route_callers;
mod routes;
mod seal_rotation;
mod service_declarations;
mod silence;
mod startup_errors;
mod streams;
mod tcp_fallback;
mod tcp_keepalives;
mod tokens;
mod traffic;
mod traffic_commands;
mod traffic_metrics;
mod traffic_statistics;
mod transit;
mod upstream_resolver;
mod vips;
mod wan;
