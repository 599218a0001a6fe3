//! What a gateway knows, put together: intent from the registry, liveness from presence, offers
//! from linked clusters.
//!
//! The hub owns the soft state of the process and answers every question about services and
//! workloads from memory. It does no I/O itself: sessions with sidecars, siblings and linked
//! clusters feed it and hear of changes through [`GatewayState::subscribe`]. Its parts:
//! `hub/answers.rs` composes views, `hub/subset.rs` says which endpoints are in them,
//! `hub/index.rs` knows which services there are and which changed, `hub/feed.rs` takes what
//! sessions hear, `hub/drive.rs` runs the clocks and keeps the forwarder's tables,
//! `hub/addresses.rs` knows where the cluster's other gateways answer, `hub/vips.rs` has virtual
//! addresses allocated, `hub/sessions.rs` says how many connections there may be, `hub/metrics.rs`
//! what sessions count.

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
    EndpointCache, Exporter, ImportRules, PeerImports, PeerInstanceWatch, StaleImportPolicy, UsedServices,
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

/// How many changes a session may lag behind before it looks at everything anew.
const CHANGE_BUFFER: usize = 4096;
/// How often what a linked cluster says of itself goes into the registry: each time is a write to every disk of the cluster and
/// an entry of the audit, of which the newest 1,000 are kept.
const FACTS_WRITE_INTERVAL: Duration = Duration::from_secs(5);
/// How many times in a row: the gateways of a cluster that is set up or rolled out change within seconds.
const FACTS_WRITE_BURST: u32 = 8;

/// Something that sessions may want to tell.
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
    /// What this gateway's sidecars want of a linked cluster changed: services in use, instances watched.
    Demand(ClusterId),
    /// A controller of the platform has said what these instances serve; `None` stands for all.
    Assignments(Option<Arc<BTreeSet<String>>>),
    /// The platform says something else of exported services.
    Descriptions,
}

/// The soft state about one linked cluster.
pub(crate) struct LinkedCluster {
    /// What is taken of it.
    rules: ImportRules,
    pub(crate) imports: PeerImports,
    pub(crate) endpoints: EndpointCache,
    pub(crate) exporter: Exporter,
    /// Gateways of it with an open control connection, and how many.
    pub(crate) sessions: BTreeMap<NodeId, usize>,
    /// Whether it was linked when this process was started.
    linked_at_startup: bool,
    /// The gateway that said hello last, and by how many seconds its clock was ahead of this one's then.
    pub(crate) clock_skew: Option<(NodeId, i64)>,
    /// The release it last said it runs.
    pub(crate) release: Option<String>,
    /// What it offered and was refused.
    pub(crate) refused: RefusedOffers,
    /// Which directions between its gateways and this cluster's work.
    pub(crate) health: LinkMonitor,
    /// How often what it says of itself may still go into the registry.
    facts_limit: DebtBucket,
}

pub(crate) struct SoftState {
    pub(crate) presence: PresenceTracker,
    pub(crate) peers: BTreeMap<ClusterId, LinkedCluster>,
    pub(crate) instances: PeerInstanceWatch,
    pub(crate) uses: UsedServices,
    /// The cluster's gateways, as the registry had them last.
    pub(crate) members: BTreeSet<NodeId>,
    /// Control connections of sidecars to this gateway.
    pub(crate) attached: BTreeMap<WorkloadId, usize>,
    connections: ConnectionCounts,
    /// Whom the sidecars of those connections trust.
    trust_reports: TrustReports,
    /// How the cluster's other gateways are doing.
    pub(crate) siblings: SiblingStatuses,
    /// Whether this replica follows them.
    pub(crate) lag: LagTracker,
    /// Workloads that went without a goodbye.
    pub(crate) lost: LostWorkloads,
    /// What access policies in dry-run mode would have refused.
    pub(crate) dry_runs: DryRunStats,
    /// Services that can be reached around the sidecars attached here.
    pub(crate) exposed: ExposedServices,
    /// What a controller of the platform has workloads serve.
    pub(crate) assignments: AssignmentTable,
    /// What platforms say of exported services.
    pub(crate) descriptions: DescriptionStore,
}

pub(crate) struct Inner {
    pub(crate) node: LocalNode,
    pub(crate) registry: Registry,
    pub(crate) forwarder: Forwarder,
    pub(crate) endpoint: GatewayEndpoint,
    pub(crate) incarnation: Incarnation,
    /// Whether what must be kept can be written.
    pub(crate) disk: Arc<DiskMonitor>,
    /// Where others reach the admin API, once it is served.
    pub(crate) admin: OnceLock<HostPort>,
    started: Instant,
    pub(crate) tasks: Tasks,
    pub(crate) drain: Drain,
    pub(crate) metrics: SessionMetrics,
    soft: Mutex<SoftState>,
    index: service_index::ServiceIndex,
    changes: broadcast::Sender<StateChange>,
    /// Presence has something to send, or a deadline changed.
    pub(crate) presence_work: Notify,
    /// The forwarder's tables may be out of date.
    pub(crate) tables_work: Notify,
    /// What this gateway says of its links to the others of the cluster.
    pub(crate) pair_reports: PairReportBus,
    /// Where the other gateways of this cluster are reached.
    addresses: addresses::ObservedAddrs,
    /// Names that wait for virtual addresses.
    vips: vips::VipQueue,
    /// Which clusters are reached through others.
    pub(crate) transit: TransitRouter,
    /// What is remembered of those who vouch for workloads.
    pub(crate) attestors: AttestorCache,
    /// What is counted of the platforms that are asked for their keys.
    pub(crate) key_metrics: JwksMetrics,
}

/// A handle on what a gateway knows; cheap to clone.
#[derive(Clone)]
pub(crate) struct GatewayState(Arc<Inner>);

impl std::ops::Deref for GatewayState {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.0
    }
}

/// What is taken of a linked cluster, and what becomes of it while the link is silent.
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
        let (key_metrics, trust) =
            (JwksMetrics::default(), ServerTrust { ca_file: None, setting: "certificateAuthority" });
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

    /// The soft state. Never held across an await.
    pub(crate) fn soft(&self) -> MutexGuard<'_, SoftState> {
        self.soft.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The catalog as this replica has it.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.registry.catalog()
    }

    /// For how long this process has been running.
    pub(crate) fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// What changes from now on.
    pub(crate) fn subscribe(&self) -> broadcast::Receiver<StateChange> {
        self.changes.subscribe()
    }

    /// Tells every session of `change`. One of a service must be in the registry's events, where a
    /// watch finds it; of others [`notify_services`](Self::tell_services) tells.
    pub(crate) fn notify(&self, change: StateChange) {
        // nobody listens while there is no session
        let _ = self.changes.send(change);
    }

    /// Tells every session that offers or the liveness of `services` changed, and remembers it.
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

    /// The cluster's certificate authority, when this gateway may sign.
    pub(crate) fn ca(&self) -> Result<ClusterCa, NodeError> {
        let catalog = self.catalog();
        match catalog.cluster() {
            Some(cluster) => self.node.unseal_ca(&cluster.ca),
            None => Err(NodeError::Seal {
                cluster: self.node.cluster().name.to_string(),
                cause: "this gateway has not got the registry yet: try again in a moment".into(),
            }),
        }
    }

    fn notify_demand(&self, clusters: BTreeSet<ClusterId>) {
        for cluster in clusters {
            self.notify(StateChange::Demand(cluster));
        }
    }

    fn new_peer(&self, link: &causeway_catalog::LinkRecord, linked_at_startup: bool) -> LinkedCluster {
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

/// A change that `by` asks for now.
pub(crate) fn command(by: &str, body: impl Into<CommandBody>) -> Command {
    let by = by.chars().take(200).collect();
    Command { at: causeway_runtime::clock::unix_now(), by, body: body.into() }
}
