//! What the parts of a gateway share.
//!
//! Separate components hold this gateway's identity ([`node`]), its replica of the registry, and
//! the soft state about workloads, siblings and linked clusters. [`GatewayState`] lists them.
//! Links, sessions with sidecars and the admin API exchange changes only through them.

pub mod attestor_cache;
pub mod ca_renewal;
pub mod ca_rotation;
pub mod config;
pub mod defaults;
pub mod disk;
mod dry_runs;
pub mod instance_watch;
pub mod link_health;
pub mod node;
pub mod protocol_mismatch;
mod request_error;
pub mod restore;
pub mod revalidation;
pub mod seal_rotation;
mod sibling_connections;
pub mod sibling_status;
mod state;
pub mod statement_inbox;
pub mod throttle;
pub mod token_bucket;
pub mod transit_router;
pub mod verdict;
mod workload_id;

pub use request_error::{REGISTRY_NOT_RECEIVED, RequestError, refusal};
pub use sibling_connections::{ClusterPeers, PublishFactsError, exchange};
pub use state::{
    AttachmentGuard, CatalogPart, ChangeFeed, ChangeTopic, ChangedServices, ClusterReplica,
    ConnectionLimitError, ControlConnections, DescriptionMap, DocumentHistory, GatewayCollector,
    GatewayState, LinkTable, LinkedCluster, LiveWorkloads, MAX_ANONYMOUS, MAX_SESSIONS,
    MissedPolicies, ObservedAddrs, OfferSources, OwnStatus, PlatformMirror, PlatformView,
    RecentKeys, RefusedOffers, RefusedSidecars, ReplicaLag, RootId, ServiceViews, SessionFeed,
    SessionMeter, SessionMetrics, SessionUpdate, SiblingGateways, StateChange, TrustedDomains,
    ViewRequester, VipAllocator, VipOutcome, VipWaiter, WatchCursor, assessments, cluster_addrs,
    command, evacuation, explain_access, inbound_policy, link_addrs, min_enforcing_version,
    names_from, policy_digest, root_id, service_access, spawn_tasks, telemetry,
};

// The fixture is shared with other crates, so it names this one as they do.
#[cfg(test)]
extern crate self as causeway_gateway_state;
#[cfg(test)]
#[allow(dead_code, reason = "each crate uses a part of it")]
#[path = "tests/fixture.rs"]
mod fixture;
