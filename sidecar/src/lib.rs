//! The sidecar: proxies a workload's outbound and inbound traffic.
//!
//! Covers everything between an application's socket and a QUIC stream: endpoint selection,
//! authorization, close and reset propagation, limits, draining and the access log. Packets and
//! paths are in `causeway-transport`, membership and discovery in `causeway-control`, and policy
//! evaluation in `causeway-policy`.

mod access_log;
mod assigned_listeners;
mod candidates;
pub mod config;
mod descriptors;
mod direct_paths;
mod exposure_check;
mod health;
mod hello;
mod host_ports;
mod http_proxy;
mod inbound;
mod intercept;
mod load_balancing;
mod membership;
mod metrics;
mod names;
mod outbound;
mod outbound_error;
mod peer;
mod relay;
mod routing;
mod served_services;
mod socket_ownership;
mod startup;
mod trust;
mod udp;
mod wake_filter;

pub use causeway_capture::CaptureMode;
pub use config::{
    CaptureFlags, CaptureSpec, HealthCheck, HealthSpec, JoinWith, ListenSpec, ServeSpec,
    SidecarConfig, SidecarLimits, SidecarOptions,
};
pub use intercept::OutsidePolicy;
pub use metrics::{DirectionMetrics, SidecarMetricHandles, SidecarMetrics};
pub use startup::{RunningSidecar, Sidecar, check_files, run};

#[cfg(test)]
mod tests;
