//! The gateway's shared state: the catalog, presence, and offers from linked clusters.
//!
//! [`GatewayState`] owns the soft state and serves all queries about services and workloads from
//! memory, without I/O. Sessions with sidecars, siblings and linked clusters update it
//! (`session_events`) and receive changes through [`GatewayState::subscribe`]. `views` builds what
//! they send, and `background` runs the timers and keeps the forwarder's tables up to date.

mod access;
mod addresses;
mod assignments;
mod background;
mod connection_limits;
pub(crate) mod descriptions;
mod endpoint_subset;
mod exposed;
#[cfg(test)]
pub(crate) mod fixture;
mod lost_workloads;
mod metrics;
mod offered_ports;
mod readiness;
mod replica_lag;
mod revocation;
mod service_index;
mod session_events;
mod trust;
mod views;
mod vips;

pub(crate) use access::min_enforcing_version;
pub(crate) use background::{cluster_addrs, link_addrs, spawn_tasks};
pub(crate) use connection_limits::{ConnectionLimitError, MAX_ANONYMOUS, MAX_SESSIONS};
pub(crate) use metrics::SessionMeter;
pub(crate) use replica_lag::ReplicaLag;
#[cfg(test)]
pub(crate) use service_index::names_from;
pub(crate) use service_index::{ChangedServices, WatchCursor};
pub(crate) use session_events::{AttachmentGuard, RefusedOffers};
pub(crate) use trust::{RootId, root_id};
pub(crate) use views::ViewRequester;
pub(crate) use vips::{VipOutcome, VipRequestError, VipWaiter};

use crate::disk::DiskMonitor;
use crate::dry_runs::DryRunStats;
use crate::links::{LinkMonitor, PairReportBus, TransitRouter};
use crate::node::{LocalNode, NodeError};
use crate::sessions::AttestorCache;
use crate::sibling_status::SiblingStatuses;
use crate::token_bucket::DebtBucket;
use assignments::AssignmentTable;
use causeway_catalog::{Catalog, Command, CommandBody};
use causeway_federation::{
    EndpointCache, Exporter, ImportRules, PeerImports, PeerInstanceWatch, StaleImportPolicy,
    UsedServices,
};
use causeway_forwarder::Forwarder;
use causeway_identity::ClusterCa;
use causeway_jwks::{JwksClient, JwksMetrics, JwksRefreshConfig, ServerTrust};
use causeway_model::{ClusterId, Epoch, HostPort, NodeId, ServiceName, WorkloadId};
use causeway_presence::{Incarnation, PresenceConfig, PresenceTracker};
use causeway_runtime::{Drain, Tasks};
use causeway_store::{CommittedChange, ProposeError, Registry};
use causeway_transport::gateway::GatewayEndpoint;
use connection_limits::ConnectionCounts;
use descriptions::DescriptionStore;
use exposed::ExposedServices;
use lost_workloads::LostWorkloads;
use metrics::SessionMetrics;
use replica_lag::LagTracker;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, broadcast};
use trust::TrustReports;

/// How many changes a session may lag behind before it must resync.
const CHANGE_BUFFER: usize = 4096;
/// Rate limit for recording a linked cluster's facts. Each write goes to every disk and to the
/// audit log, which keeps the newest 1,000 entries.
const FACTS_WRITE_INTERVAL: Duration = Duration::from_secs(5);
/// Allows for the gateway list changing within seconds during setup or a rollout.
const FACTS_WRITE_BURST: u32 = 8;

/// A change that sessions may need to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StateChange {
    /// The catalog has a new revision.
    Catalog,
    /// The offers of a service changed, here or in a linked cluster.
    Service(ServiceName),
    /// A workload of this cluster is gone.
    WorkloadGone(WorkloadId),
    /// A workload of a linked cluster is gone.
    PeerWorkloadGone(ClusterId, WorkloadId),
    /// The services or instances that this gateway's sidecars need from a linked cluster changed.
    Demand(ClusterId),
    /// The platform controller changed the assignments of these instances. `None` means all.
    Assignments(Option<Arc<BTreeSet<String>>>),
    /// The platform's descriptions of exported services changed.
    Descriptions,
}

/// The soft state about one linked cluster.
pub(crate) struct LinkedCluster {
    /// What is imported from it.
    rules: ImportRules,
    pub(crate) imports: PeerImports,
    pub(crate) endpoints: EndpointCache,
    pub(crate) exporter: Exporter,
    /// Number of open control connections to each of its gateways.
    pub(crate) sessions: BTreeMap<NodeId, usize>,
    /// Whether the link existed when this process started.
    linked_at_startup: bool,
    /// The gateway that sent the latest hello, and how many seconds its clock was ahead.
    pub(crate) clock_skew: Option<(NodeId, i64)>,
    /// The release it last reported.
    pub(crate) release: Option<String>,
    /// Its offers that were refused.
    pub(crate) refused: RefusedOffers,
    /// Path health between its gateways and this cluster's.
    pub(crate) health: LinkMonitor,
    /// Rate limit for writing its facts to the registry.
    facts_limit: DebtBucket,
}

pub(crate) struct SoftState {
    pub(crate) presence: PresenceTracker,
    pub(crate) peers: BTreeMap<ClusterId, LinkedCluster>,
    pub(crate) instances: PeerInstanceWatch,
    pub(crate) uses: UsedServices,
    /// The cluster's gateways, as of the last catalog change.
    pub(crate) members: BTreeSet<NodeId>,
    /// Number of control connections from each sidecar.
    pub(crate) attached: BTreeMap<WorkloadId, usize>,
    connections: ConnectionCounts,
    /// Trust reports from the attached sidecars.
    trust_reports: TrustReports,
    /// Status of the cluster's other gateways.
    pub(crate) siblings: SiblingStatuses,
    /// How far this replica is behind them.
    pub(crate) lag: LagTracker,
    /// Workloads that disappeared without deregistering.
    pub(crate) lost: LostWorkloads,
    /// What access policies in dry-run mode would have refused.
    pub(crate) dry_runs: DryRunStats,
    /// Services reachable without passing through their sidecar.
    pub(crate) exposed: ExposedServices,
    /// Services that the platform controller assigned to workloads.
    pub(crate) assignments: AssignmentTable,
    /// Platform descriptions of exported services.
    pub(crate) descriptions: DescriptionStore,
}

pub(crate) struct Inner {
    pub(crate) node: LocalNode,
    pub(crate) registry: Registry,
    pub(crate) forwarder: Forwarder,
    pub(crate) endpoint: GatewayEndpoint,
    pub(crate) incarnation: Incarnation,
    /// Whether the data directory is writable.
    pub(crate) disk: Arc<DiskMonitor>,
    /// External address of the admin API, once it is served.
    pub(crate) admin: OnceLock<HostPort>,
    started: Instant,
    pub(crate) tasks: Tasks,
    pub(crate) drain: Drain,
    pub(crate) metrics: SessionMetrics,
    soft: Mutex<SoftState>,
    index: service_index::ServiceIndex,
    changes: broadcast::Sender<StateChange>,
    /// Signals that presence has messages to send or a new deadline.
    pub(crate) presence_work: Notify,
    /// Signals that the forwarder's tables may be out of date.
    pub(crate) tables_work: Notify,
    /// Link health reports for the other gateways of this cluster.
    pub(crate) pair_reports: PairReportBus,
    /// Observed addresses of other gateways.
    addresses: addresses::ObservedAddrs,
    /// Names waiting for a virtual address.
    vips: vips::VipQueue,
    /// Routes to clusters through other clusters.
    pub(crate) transit: TransitRouter,
    /// Cached attestor keys and evidence.
    pub(crate) attestors: AttestorCache,
    /// Metrics for fetching attestor keys.
    pub(crate) key_metrics: JwksMetrics,
}

/// Handle to the gateway's shared state. Cheap to clone.
#[derive(Clone)]
pub(crate) struct GatewayState(Arc<Inner>);

impl std::ops::Deref for GatewayState {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.0
    }
}

/// The import rules of a link, including its stale policy.
fn import_rules(link: &causeway_catalog::LinkRecord) -> ImportRules {
    let stale = match link.stale {
        causeway_catalog::StalePolicy::ServeLast => StaleImportPolicy::ServeLast,
        causeway_catalog::StalePolicy::EjectAfter { seconds } => {
            StaleImportPolicy::EjectAfter(Duration::from_secs(seconds.into()))
        }
        causeway_catalog::StalePolicy::Fence => StaleImportPolicy::Fence,
    };
    ImportRules { stale, ..ImportRules::new(link.peer.clone()) }
}

impl GatewayState {
    pub(crate) fn new(
        node: LocalNode,
        registry: Registry,
        forwarder: Forwarder,
        endpoint: GatewayEndpoint,
        (tasks, drain): (Tasks, Drain),
    ) -> Self {
        let incarnation = Incarnation(node.incarnation());
        let presence =
            PresenceTracker::new(node.id(), incarnation, PresenceConfig::default(), Instant::now());
        let soft = SoftState {
            presence,
            peers: BTreeMap::new(),
            instances: PeerInstanceWatch::default(),
            uses: UsedServices::default(),
            members: BTreeSet::new(),
            attached: BTreeMap::new(),
            connections: ConnectionCounts::default(),
            trust_reports: TrustReports::default(),
            siblings: SiblingStatuses::new(Instant::now()),
            lag: LagTracker::default(),
            lost: LostWorkloads::default(),
            dry_runs: DryRunStats::new(Instant::now()),
            exposed: ExposedServices::default(),
            assignments: AssignmentTable::default(),
            descriptions: DescriptionStore::default(),
        };
        let disk = Arc::new(DiskMonitor::new(node.dirs()));
        let transit = TransitRouter::new(node.cluster().id);
        let (key_metrics, trust) = (
            JwksMetrics::default(),
            ServerTrust { ca_file: None, setting: "certificateAuthority" },
        );
        let publishers = JwksClient::new(trust, JwksRefreshConfig::default(), &key_metrics, &tasks);
        Self(Arc::new(Inner {
            disk,
            node,
            registry,
            forwarder,
            endpoint,
            incarnation,
            admin: OnceLock::new(),
            started: Instant::now(),
            tasks,
            drain,
            metrics: SessionMetrics::default(),
            soft: Mutex::new(soft),
            index: service_index::ServiceIndex::default(),
            changes: broadcast::Sender::new(CHANGE_BUFFER),
            presence_work: Notify::new(),
            tables_work: Notify::new(),
            pair_reports: PairReportBus::default(),
            addresses: addresses::ObservedAddrs::default(),
            vips: vips::VipQueue::default(),
            transit,
            attestors: AttestorCache::new(publishers),
            key_metrics,
        }))
    }

    /// Locks the soft state. Never hold the guard across an await.
    pub(crate) fn soft(&self) -> MutexGuard<'_, SoftState> {
        self.soft.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The local replica's catalog.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.registry.catalog()
    }

    /// How long this process has been running.
    pub(crate) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Subscribes to future changes.
    pub(crate) fn subscribe(&self) -> broadcast::Receiver<StateChange> {
        self.changes.subscribe()
    }

    /// Broadcasts `change` to all sessions. A service change must also be in the registry's events
    /// so that watches see it. Otherwise use [`notify_services`](Self::notify_services).
    pub(crate) fn notify(&self, change: StateChange) {
        // Fails only if there are no sessions.
        let _ = self.changes.send(change);
    }

    /// Records and broadcasts that the offers or endpoints of `services` changed.
    pub(crate) fn notify_services(&self, services: impl IntoIterator<Item = ServiceName>) {
        self.record_service_changes(services.into_iter().collect());
    }

    /// Proposes a change to the registry, on behalf of `by`.
    pub(crate) async fn propose(
        &self,
        by: &str,
        body: impl Into<CommandBody>,
    ) -> Result<CommittedChange, ProposeError> {
        self.registry.propose(command(by, body)).await
    }

    /// The cluster's certificate authority, if this gateway can sign.
    pub(crate) fn ca(&self) -> Result<ClusterCa, NodeError> {
        let catalog = self.catalog();
        match catalog.cluster() {
            Some(cluster) => self.node.unseal_ca(&cluster.ca),
            None => Err(NodeError::Seal {
                cluster: self.node.cluster().name.to_string(),
                cause: "this gateway has not received the registry yet: try again in a moment"
                    .into(),
            }),
        }
    }

    fn notify_demand(&self, clusters: BTreeSet<ClusterId>) {
        for cluster in clusters {
            self.notify(StateChange::Demand(cluster));
        }
    }

    fn new_peer(
        &self,
        link: &causeway_catalog::LinkRecord,
        linked_at_startup: bool,
    ) -> LinkedCluster {
        let rules = import_rules(link);
        LinkedCluster {
            rules: rules.clone(),
            endpoints: EndpointCache::new(&rules),
            imports: PeerImports::new(rules),
            exporter: Exporter::new(Epoch(self.incarnation.0)),
            sessions: BTreeMap::new(),
            linked_at_startup,
            clock_skew: None,
            release: None,
            refused: RefusedOffers::default(),
            health: LinkMonitor::new((self.node.cluster(), self.node.id()), &link.peer),
            facts_limit: DebtBucket::new(FACTS_WRITE_INTERVAL, FACTS_WRITE_BURST),
        }
    }
}

/// Builds a registry command from `by` with the current time.
pub(crate) fn command(by: &str, body: impl Into<CommandBody>) -> Command {
    let by = by.chars().take(200).collect();
    Command { at: causeway_runtime::clock::unix_now(), by, body: body.into() }
}
