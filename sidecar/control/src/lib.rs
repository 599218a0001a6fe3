//! What a sidecar asks of its gateways: join, attach, register, subscribe, renew; the last known
//! good cache.
//!
//! A start is [`bootstrap`], which ends with an identity and the keys of this start
//! ([`JoinedSidecar`]), then [`ControlClient::start`], which keeps control connections to two
//! gateways for as long as the sidecar lives. What was learned is kept when every gateway is gone
//! (fail static), and on disk over a restart.
//!
//! This crate owns the sidecar's side of `causeway-ctl/1` and the folder of its state. It owns no
//! socket and no quinn (`causeway-transport` does), and it decides nothing about traffic: which
//! endpoint a request goes to is the sidecar's.

#![forbid(unsafe_code)]

mod bootstrap;
mod client;
mod cloud_identity;
mod cluster_names;
mod config;
mod control_stream;
mod credential;
mod dry_runs;
mod error;
mod log_throttle;
mod metrics;
mod refusal;
mod state_dir;
mod timestamp;
mod trust_bundles;

pub use bootstrap::{JoinedSidecar, bootstrap};
pub use client::{
    CachedRoute, ControlClient, ControlStatus, EndpointLookupError, ExportedDomains, InstanceWatchGuard,
    RegistrationError, RouteCache, ServedPolicies, ServiceSubscription, VipQueryError,
};
pub use cloud_identity::{CloudProvider, METADATA_SERVICE};
pub use cluster_names::ClusterNames;
pub use config::{ControlConfig, WorkloadConfig};
pub use credential::{EvidenceSource, JoinCredential, PlatformCredential};
pub use dry_runs::DryRunBuffer;
pub use error::BootstrapError;
pub use metrics::ClientMetrics;
pub use state_dir::{StateDirError, has_identity};
