//! The sidecar's control plane client: join, attach, register, subscribe and renew, with a last
//! known good cache.
//!
//! Startup calls [`bootstrap`], which yields an identity and keys ([`JoinedSidecar`]), and then
//! [`ControlClient::start`], which keeps control connections to two gateways. Cached state stays in
//! use when all gateways are lost (fail static) and is saved across restarts.
//!
//! This crate implements the sidecar's side of `causeway-ctl/1` and manages the state directory.
//! Sockets and quinn belong to `causeway-transport`, and endpoint selection belongs to the sidecar.

#![forbid(unsafe_code)]

mod access_policies;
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
mod routes;
mod state_dir;
mod store;
mod sync;
mod timestamp;
mod trust_bundles;

pub use access_policies::ServedPolicies;
pub use bootstrap::{JoinedSidecar, bootstrap};
pub use client::{
    AddressCache, AddressStatus, AddressWatch, BackendPolicies, BalancingWatch, ControlClient,
    ControlStatus, EndpointLookupError, ExportedDomains, InstanceWatchGuard, PlacementStatus,
    RegistrationError, RevokedSvid, ServiceSubscription, VipQueryError,
};
pub use cloud_identity::{CloudProvider, METADATA_SERVICE};
pub use cluster_names::ClusterNames;
pub use config::{ControlConfig, SharedEgressPolicies, WorkloadConfig};
pub use credential::{EvidenceSource, JoinCredential, PlatformCredential};
pub use dry_runs::DryRunBuffer;
pub use error::BootstrapError;
pub use metrics::ClientMetrics;
pub use routes::{CachedRoute, RouteCache};
pub use state_dir::{StateDirError, has_identity, saved_address_summary, saved_egress_policies};
pub use store::{AssignmentHistory, RecordedPort};
