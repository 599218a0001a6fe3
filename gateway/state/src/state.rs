//! The components of a gateway's state, and how they are connected.
//!
//! Each component owns its data and its locks, and answers from memory. It holds the components
//! that it uses, without cycles. `background` runs their timers and passes catalog changes to them.
//!
//! # Lock order
//!
//! 1. [`LiveWorkloads`]
//! 2. [`PlatformMirror`]
//! 3. [`LinkTable`]
//! 4. The lock of any other component. Its holder locks no further component.
//!
//! A `read` guard and the closure of a `with_peer` call hold the lock. Never hold one across an
//! await. A view of a service holds all the locks that it needs at once, so it is consistent.

mod access;
mod addresses;
pub mod assessments;
mod assignments;
mod background;
mod connection_limits;
mod deaths;
mod demand;
mod descriptions;
pub mod evacuation;
mod exposed;
mod forwarding_tables;
mod history;
mod ingresses;
mod links;
mod lost_workloads;
mod metrics;
mod missed_policies;
mod name_scope;
mod offered_ports;
mod own_status;
mod platform;
mod refused_sidecars;
mod replica;
mod replica_lag;
mod resolver;
mod revocation;
mod service_index;
mod service_updates;
mod service_views;
mod siblings;
mod sidecar_statuses;
pub mod telemetry;
mod trust;
mod vips;
mod workloads;

pub use access::{
    explain_access, inbound_policy, min_enforcing_version, policy_digest, service_access,
};
pub use addresses::ObservedAddrs;
pub use background::spawn_tasks;
pub use connection_limits::{
    ConnectionLimitError, ControlConnections, MAX_ANONYMOUS, MAX_SESSIONS,
};
pub use descriptions::DescriptionMap;
pub use history::DocumentHistory;
pub use links::{LinkTable, LinkedCluster, RefusedOffers};
pub use metrics::{GatewayCollector, SessionMeter, SessionMetrics};
pub use missed_policies::MissedPolicies;
pub use own_status::OwnStatus;
pub use platform::PlatformMirror;
pub use refused_sidecars::{RecentKeys, RefusedSidecars};
pub use replica::{ClusterReplica, TrustedDomains, command};
pub use replica_lag::ReplicaLag;
pub use resolver::{cluster_addrs, link_addrs};
pub use service_index::{ChangedServices, WatchCursor, names_from};
pub use service_updates::{CatalogPart, ChangeTopic, SessionFeed, SessionUpdate};
pub use service_updates::{ChangeFeed, StateChange};
pub use service_views::{OfferSources, PlatformView, ServiceViews, ViewRequester};
pub use siblings::SiblingGateways;
pub use trust::{RootId, root_id};
pub use vips::{VipAllocator, VipOutcome, VipWaiter};
pub use workloads::{AttachmentGuard, LiveWorkloads};

use crate::attestor_cache::AttestorCache;
use crate::node::LocalNode;
use crate::transit_router::TransitRouter;
use assessments::EvacuationAssessments;
use causeway_forwarder::Forwarder;
use causeway_jwks::{JwksClient, JwksRefreshConfig, ServerTrust};
use causeway_runtime::{Drain, Tasks};
use causeway_store::Registry;
use causeway_transport::gateway::GatewayEndpoint;
use std::sync::Arc;
use telemetry::TelemetryState;
use telemetry::link_queries::LinkQueries;

/// Handles to all components, for the code that starts tasks and dispatches requests. Other code
/// takes the components that it needs. It has no data, locks or operations of its own.
#[derive(Clone)]
pub struct GatewayState {
    /// This gateway's identity and its replica of the registry.
    pub replica: Arc<ClusterReplica>,
    /// The packet path.
    pub forwarder: Forwarder,
    /// The QUIC endpoint for control connections.
    pub endpoint: Arc<GatewayEndpoint>,
    /// All tasks of the process.
    pub tasks: Tasks,
    /// Signals shutdown.
    pub drain: Arc<Drain>,
    /// Metrics of all sessions.
    pub metrics: Arc<SessionMetrics>,
    /// Notifications for sessions.
    pub changes: Arc<ChangeFeed>,
    /// Limits on control connections.
    pub connections: Arc<ControlConnections>,
    /// The workloads of this cluster.
    pub workloads: Arc<LiveWorkloads>,
    /// What a platform controller has sent.
    pub platform: Arc<PlatformMirror>,
    /// The linked clusters.
    pub links: Arc<LinkTable>,
    /// Routes to clusters through other clusters.
    pub transit: Arc<TransitRouter>,
    /// The other gateways of this cluster.
    pub siblings: Arc<SiblingGateways>,
    /// Observed addresses of other gateways.
    pub addresses: Arc<ObservedAddrs>,
    /// Views of services.
    pub services: Arc<ServiceViews>,
    /// How the services fare under each evacuation.
    pub assessments: Arc<EvacuationAssessments>,
    /// Earlier versions of documents.
    pub history: Arc<DocumentHistory>,
    /// Policy changes that this replica lacks.
    pub missed_policies: Arc<MissedPolicies>,
    /// Sidecars that know a later registry than this one.
    pub refused_sidecars: Arc<RefusedSidecars>,
    /// Virtual addresses.
    pub vips: Arc<VipAllocator>,
    /// Cached attestor keys and evidence.
    pub attestors: Arc<AttestorCache>,
    /// The reports of the cluster's sidecars.
    pub telemetry: Arc<TelemetryState>,
    /// This gateway's readiness and status.
    pub status: Arc<OwnStatus>,
}

impl GatewayState {
    /// Creates the components. [`spawn_tasks`] starts their background tasks.
    pub fn new(
        node: LocalNode,
        registry: Registry,
        forwarder: Forwarder,
        endpoint: GatewayEndpoint,
        tasks: Tasks,
        drain: Drain,
    ) -> Self {
        let metrics = Arc::new(SessionMetrics::default());
        let drain = Arc::new(drain);
        let replica = Arc::new(ClusterReplica::new(node, registry));
        let changes = Arc::new(ChangeFeed::new(replica.clone()));
        let links = Arc::new(LinkTable::new(replica.clone(), changes.clone()));
        let siblings = Arc::new(SiblingGateways::new(replica.clone()));
        let queries = LinkQueries::new(forwarder.clone(), tasks.clone());
        let telemetry = Arc::new(TelemetryState::new(replica.clone(), changes.clone(), queries));
        let workloads = Arc::new(LiveWorkloads::new(
            replica.clone(),
            forwarder.clone(),
            changes.clone(),
            links.demand.clone(),
            telemetry.statuses.clone(),
        ));
        let platform =
            PlatformMirror::new(replica.clone(), changes.clone(), workloads.clone(), links.clone());
        let services = ServiceViews {
            replica: replica.clone(),
            workloads: workloads.clone(),
            platform: Arc::new(platform),
            candidates: Default::default(),
            assessments: Arc::new(EvacuationAssessments::new(replica.clone(), changes.clone())),
            links: links.clone(),
        };
        let status = OwnStatus::new(
            replica.clone(),
            forwarder.clone(),
            drain.clone(),
            workloads.clone(),
            siblings.clone(),
        );
        let addresses = ObservedAddrs::new(replica.clone(), forwarder.clone(), changes.clone());
        let trust = ServerTrust { ca_file: None, setting: "certificateAuthority" };
        let publishers =
            JwksClient::new(trust, JwksRefreshConfig::default(), &metrics.attestor_keys, &tasks);
        Self {
            endpoint: Arc::new(endpoint),
            connections: Arc::new(ControlConnections::new(metrics.clone())),
            transit: Arc::new(TransitRouter::new(replica.node.cluster().id)),
            missed_policies: Arc::new(MissedPolicies::new(replica.clone(), changes.clone())),
            history: Arc::new(DocumentHistory::new(replica.clone())),
            refused_sidecars: Arc::default(),
            vips: Arc::new(VipAllocator::new(replica.clone(), links.clone())),
            attestors: Arc::new(AttestorCache::new(publishers)),
            platform: services.platform.clone(),
            assessments: services.assessments.clone(),
            services: Arc::new(services),
            addresses: Arc::new(addresses),
            status: Arc::new(status),
            replica,
            forwarder,
            tasks,
            drain,
            metrics,
            changes,
            workloads,
            links,
            siblings,
            telemetry,
        }
    }
}
