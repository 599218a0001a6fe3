//! A sidecar: outbound and inbound proxying of a workload's traffic.
//!
//! Owns what happens between an application's TCP connection and a QUIC stream: which endpoint of which cluster a connection
//! goes to, who may call the workload, what the end of one side means on the other, limits, draining, the access log.
//! Packets and paths are `causeway-transport`'s, membership and discovery `causeway-control`'s, and whether a peer may open a
//! stream `causeway-policy`'s.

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
    CaptureFlags, CaptureSpec, HealthCheck, HealthSpec, JoinWith, ListenSpec, ServeSpec, SidecarConfig,
    SidecarLimits, SidecarOptions,
};
pub use intercept::OutsidePolicy;
pub use metrics::{DirectionMetrics, SidecarMetricHandles, SidecarMetrics};
pub use startup::{RunningSidecar, Sidecar, check_files, run};

#[cfg(test)]
mod tests;
