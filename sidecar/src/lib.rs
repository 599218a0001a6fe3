//! The sidecar: proxies a workload's outbound and inbound traffic.
//!
//! Covers everything between an application's socket and a QUIC stream: endpoint selection,
//! authorization, close and reset propagation, limits, draining and the access log. Packets and
//! paths are in `causeway-transport`, membership and discovery in `causeway-control`, and policy
//! evaluation in `causeway-policy`.
//!
//! Start with `outbound` and `inbound`, which each have the pipeline of their direction. `startup`
//! assembles them, `health` checks the application, and `udp` has what flows of both directions
//! share. Most other modules are building blocks of both directions.

mod access_log;
mod backend_dialer;
mod caller_exit;
mod descriptors;
mod egress;
mod external_auth;
mod first_bytes;
mod health;
mod host_ports;
mod inbound;
mod ingress;
mod load_balancing;
mod local_response;
mod log_sampling;
mod metrics;
mod names;
mod outbound;
mod peer;
mod quic_stream;
mod quota;
mod relay;
mod routing;
mod served_services;
mod shared_socket;
mod socket_ownership;
mod startup;
mod status;
mod tcp_options;
mod trace;
mod udp;
mod wake_filter;

pub use causeway_sidecar_config::{self as config, SidecarConfig};
pub use ingress::CertificateFileError;
pub use startup::{SidecarError, check_certificates, check_files, run};

#[cfg(test)]
mod tests;
