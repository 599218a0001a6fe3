//! The soft state about linked clusters: their offers, the exports to them, and path health.

use super::assessments::limited;
use super::demand::RemoteDemand;
use super::descriptions::DescriptionStore;
use super::{ChangeFeed, ClusterReplica, DescriptionMap, StateChange};
use crate::link_health::{LinkMonitor, PairReportBus};
use crate::statement_inbox::StatementInbox;
use crate::token_bucket::DebtBucket;
use causeway_catalog::{Catalog, LinkRecord};
use causeway_links::{
    EndpointCache, Exporter, ImportChange, ImportRules, PeerImports, RefusedOffer,
};
use causeway_model::federation::MemberId;
use causeway_model::{
    ClusterId, ClusterName, Epoch, EvacuatedShare, EvacuatedShares, NodeId, Revision, ServiceName,
};
use causeway_wire::evacuation::{PeerLimits, ServiceLimits};
use causeway_wire::link::{Descriptions, PreRestoreDenials, UseServices};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Rate limit for recording a linked cluster's facts. Each write goes to every disk and to the
/// audit log, which keeps the newest 1,000 entries.
const FACTS_WRITE_INTERVAL: Duration = Duration::from_secs(5);
/// Allows for the gateway list changing within seconds during setup or a rollout.
const FACTS_WRITE_BURST: u32 = 8;
/// Maximum number of refused offers kept per linked cluster, for display.
const MAX_REFUSED: usize = 20;
/// Maximum number of clusters whose reports about a restore are kept. They mostly agree.
const MAX_DENIAL_REPORTS: usize = 32;
/// How long sidecars may take to reconnect after a gateway restart. The rows of a dead gateway are
/// kept equally long.
const SIDECAR_RECONNECT_GRACE: Duration = Duration::from_secs(5);

pub(super) type LinkedClusterMap = BTreeMap<ClusterId, LinkedCluster>;

/// The linked clusters.
pub struct LinkTable {
    replica: Arc<ClusterReplica>,
    changes: Arc<ChangeFeed>,
    peers: Mutex<LinkedClusterMap>,
    descriptions: Mutex<DescriptionStore>,
    /// By the cluster that has reported them. They outlast the link.
    pre_restore_denials: Mutex<BTreeMap<ClusterName, Arc<PreRestoreDenials>>>,
    /// The members whose takeover has arrived without a confirmation.
    pub unconfirmed_takeovers: Mutex<BTreeSet<MemberId>>,
    /// What this gateway's sidecars need from them.
    pub demand: Arc<RemoteDemand>,
    /// Link health reports for the other gateways of this cluster.
    pub pair_reports: PairReportBus,
    /// Statements of the federation that are not in the registry yet.
    pub statements: StatementInbox,
}

impl LinkTable {
    pub(super) fn new(replica: Arc<ClusterReplica>, changes: Arc<ChangeFeed>) -> Self {
        Self {
            peers: Mutex::default(),
            descriptions: Mutex::default(),
            pre_restore_denials: Mutex::default(),
            unconfirmed_takeovers: Mutex::default(),
            demand: Arc::new(RemoteDemand::new(changes.clone())),
            pair_reports: PairReportBus::default(),
            statements: StatementInbox::default(),
            replica,
            changes,
        }
    }

    /// Keeps what `peer` says that this cluster had denied before a restore. Only its first report
    /// counts, because later ones repeat what the restored registry has announced.
    pub fn record_pre_restore_denials(&self, peer: &ClusterName, denials: PreRestoreDenials) {
        let is_restored = self.replica.catalog().last_restore().is_some();
        let mut all = self.pre_restore_denials.lock();
        if is_restored && denials != PreRestoreDenials::default() && all.len() < MAX_DENIAL_REPORTS
        {
            all.entry(peer.clone()).or_insert_with(|| Arc::new(denials));
        }
    }

    /// The reports that [`Self::record_pre_restore_denials`] has kept.
    pub fn pre_restore_denials(&self) -> BTreeMap<ClusterName, Arc<PreRestoreDenials>> {
        self.pre_restore_denials.lock().clone()
    }

    /// Locks all linked clusters for reading.
    pub fn read(&self) -> impl Deref<Target = LinkedClusterMap> {
        self.peers.lock()
    }

    /// Reads the state of a linked cluster. `None` if it is not linked.
    pub fn with_peer<T>(
        &self,
        cluster: ClusterId,
        read: impl FnOnce(&LinkedCluster) -> T,
    ) -> Option<T> {
        self.peers.lock().get(&cluster).map(read)
    }

    /// Updates a linked cluster without changing its offers. `None` if it is not linked.
    pub fn with_peer_mut<T>(
        &self,
        cluster: ClusterId,
        change: impl FnOnce(&mut LinkedCluster) -> T,
    ) -> Option<T> {
        self.peers.lock().get_mut(&cluster).map(change)
    }

    /// Like [`Self::with_peer_mut`], for all of them.
    pub fn for_each_mut(&self, change: impl FnMut(&mut LinkedCluster)) {
        self.peers.lock().values_mut().for_each(change);
    }

    /// Updates the state of a linked cluster and notifies sessions of the affected services. `None`
    /// if it is not linked.
    pub fn update_imports<T>(
        &self,
        cluster: ClusterId,
        change: impl FnOnce(&mut LinkedCluster) -> (T, ImportChange),
    ) -> Option<T> {
        let mut peers = self.peers.lock();
        let peer = peers.get_mut(&cluster)?;
        let (result, changed) = change(peer);
        let services = peer.apply_import_change(changed);
        drop(peers);
        self.changes.notify_services(services);
        Some(result)
    }

    /// Replaces the evacuations of `cluster`, unless the known ones are newer. `version` has the
    /// revision that created the link, and that of the peer's registry.
    pub fn set_evacuated(
        &self,
        cluster: ClusterId,
        version: Option<(Revision, Revision)>,
        shares: EvacuatedShares,
        mut limits: PeerLimits,
    ) {
        let version = version.map(|(link, registry)| (link, registry, limits.version));
        for evacuation in &mut limits.evacuations {
            evacuation.services.sort();
        }
        self.update_imports(cluster, |peer| {
            let mut change = ImportChange::default();
            if version.is_none() || version > peer.evacuated_version {
                if peer.evacuated != shares || peer.service_limits != limits.evacuations {
                    change.changed.extend(peer.imports.imports().map(|import| import.name()));
                }
                peer.evacuated = shares;
                peer.service_limits = limits.evacuations;
                peer.evacuated_version = version;
            }
            ((), change)
        });
    }

    /// Whether sidecars may still be reconnecting after a restart. Until then, what `cluster`
    /// already has is more accurate than the local state.
    pub fn is_awaiting_sidecars(&self, cluster: ClusterId) -> bool {
        self.replica.uptime() < SIDECAR_RECONNECT_GRACE
            && self.with_peer(cluster, |peer| peer.linked_at_startup).unwrap_or(false)
    }

    /// Number of linked clusters with an export snapshot in flight.
    pub fn snapshots_in_flight(&self, now: Instant) -> usize {
        self.peers.lock().values().filter(|peer| peer.imports.is_fetching(now)).count()
    }

    /// Returns the services of `cluster` that this gateway's sidecars use, and drops the cached
    /// endpoints of the rest.
    pub fn refresh_used_services(&self, cluster: ClusterId) -> UseServices {
        let mut peers = self.peers.lock();
        let uses = self.demand.used_services(cluster);
        if let Some(peer) = peers.get_mut(&cluster) {
            peer.endpoints.set_used(uses.handles.iter().copied().collect());
        }
        uses
    }

    /// Locks the platforms' descriptions of exported services for reading.
    pub fn descriptions(&self) -> impl Deref<Target = DescriptionStore> {
        self.descriptions.lock()
    }

    /// Replaces this cluster's descriptions.
    pub fn set_descriptions(&self, revision: u64, texts: DescriptionMap) {
        if self.descriptions.lock().set_own(revision, texts) {
            self.changes.notify(StateChange::Descriptions);
        }
    }

    /// Stores the descriptions from `node` of `cluster`. Returns how many exceeded the size limits.
    pub fn handle_descriptions(
        &self,
        cluster: ClusterId,
        node: NodeId,
        new: Descriptions,
    ) -> usize {
        let peers = self.peers.lock();
        let connected =
            |node| peers.get(&cluster).is_some_and(|peer| peer.sessions.contains_key(&node));
        self.descriptions.lock().handle_update(cluster, node, new, connected)
    }

    /// Adds, updates and removes clusters to match `catalog`.
    pub(super) fn sync(&self, catalog: &Catalog, at_startup: bool) {
        let mut peers = self.peers.lock();
        let mut changed = Vec::new();
        for (_, peer) in peers.extract_if(.., |id, _| catalog.link_by_id(*id).is_none()) {
            changed.extend(peer.imports.retained(None).map(|import| import.name()));
        }
        self.descriptions.lock().retain(|cluster| catalog.link_by_id(cluster).is_some());
        for link in catalog.links() {
            let rules = import_rules(link);
            let peer = peers.entry(link.peer.id).or_insert_with(|| self.new_peer(link, at_startup));
            if peer.rules != rules {
                peer.rules = rules.clone();
                let change = peer.imports.set_rules(Instant::now(), rules);
                changed.extend(peer.apply_import_change(change));
            }
        }
        drop(peers);
        self.changes.notify_services(changed);
    }

    /// Marks the imports of unresponsive links stale and eventually withdraws them.
    pub(super) fn expire_imports(&self, now: Instant) {
        let mut changed = Vec::new();
        self.for_each_mut(|peer| {
            if peer.imports.poll_timeout().is_some_and(|due| due <= now) {
                let change = peer.imports.handle_timeout(now);
                changed.extend(peer.apply_import_change(change));
            }
        });
        self.changes.notify_services(changed);
    }

    fn new_peer(&self, link: &LinkRecord, linked_at_startup: bool) -> LinkedCluster {
        let rules = import_rules(link);
        LinkedCluster {
            rules: rules.clone(),
            endpoints: EndpointCache::new(link.peer.id),
            imports: PeerImports::new(rules),
            exporter: Exporter::new(Epoch(self.replica.node.incarnation())),
            sessions: BTreeMap::new(),
            announced_gateways: BTreeSet::new(),
            linked_at_startup,
            evacuated: EvacuatedShares::default(),
            evacuated_version: None,
            service_limits: Vec::new(),
            clock_skew: None,
            release: None,
            refused: RefusedOffers::default(),
            health: LinkMonitor::new(
                self.replica.node.cluster(),
                self.replica.node.id(),
                &link.peer,
            ),
            facts_limit: DebtBucket::new(FACTS_WRITE_INTERVAL, FACTS_WRITE_BURST),
        }
    }
}

/// The import rules of a link, including its stale policy.
fn import_rules(link: &LinkRecord) -> ImportRules {
    ImportRules { stale: link.stale, ..ImportRules::new(link.peer.clone()) }
}

/// The soft state about one linked cluster.
pub struct LinkedCluster {
    /// What is imported from it.
    rules: ImportRules,
    /// The services that it offers.
    pub imports: PeerImports,
    /// The endpoints of those in use here.
    pub endpoints: EndpointCache,
    /// Its own evacuations.
    pub evacuated: EvacuatedShares,
    /// The services that move less than that, sorted by name.
    pub service_limits: Vec<ServiceLimits>,
    evacuated_version: Option<(Revision, Revision, u64)>,
    /// The services offered to it.
    pub exporter: Exporter,
    /// Number of open control connections to each of its gateways.
    pub sessions: BTreeMap<NodeId, usize>,
    /// Its gateways according to the latest facts, which the registry may not have yet.
    pub announced_gateways: BTreeSet<NodeId>,
    /// Whether the link existed when this process started.
    linked_at_startup: bool,
    /// The gateway that sent the latest hello, and how many seconds its clock was ahead.
    pub clock_skew: Option<(NodeId, i64)>,
    /// The release it last reported.
    pub release: Option<String>,
    /// Its offers that were refused.
    pub refused: RefusedOffers,
    /// Path health between its gateways and this cluster's.
    pub health: LinkMonitor,
    /// Rate limit for writing its facts to the registry.
    facts_limit: DebtBucket,
}

impl LinkedCluster {
    /// Its own evacuations, as they apply to `service`.
    pub(super) fn evacuated_for(
        &self,
        service: &ServiceName,
    ) -> impl Iterator<Item = EvacuatedShare> {
        self.evacuated.iter().filter_map(move |share| {
            let limits = self.limits_of(share);
            let found = limits.binary_search_by(|(name, _)| name.cmp(service));
            limited(share.clone(), found.ok().map(|at| limits[at].1))
        })
    }

    /// The services that move less than `share`, each with its highest percentage.
    pub fn limits_of(&self, share: &EvacuatedShare) -> &[(ServiceName, u8)] {
        let found = self.service_limits.iter().find(|limits| limits.zone == share.zone);
        found.map(|limits| limits.services.as_slice()).unwrap_or_default()
    }

    /// Takes a permit to write the cluster's facts to the registry, or returns when one is
    /// available.
    pub fn try_acquire_facts_write(&mut self, now: Instant) -> Result<(), Instant> {
        self.facts_limit.try_take(now)
    }

    /// Records refused offers and returns the services whose offers changed: all of them if the
    /// link became stale or recovered.
    fn apply_import_change(&mut self, change: ImportChange) -> BTreeSet<ServiceName> {
        let refused = &mut self.refused;
        refused.count += change.refused_count;
        refused.over_cap += change.over_cap;
        for offer in change.refused {
            let known = refused.newest.iter().any(|old| *old == offer);
            if !known {
                tracing::warn!(
                    cluster = %self.imports.peer().name, service = %offer.name,
                    reason = offer.fault.reason(),
                    "refused an offer from a linked cluster: {}", offer.fault
                );
                refused.newest.push_back(offer);
            }
            if refused.newest.len() > MAX_REFUSED {
                refused.newest.pop_front();
            }
        }
        let mut services = change.changed;
        if change.staleness.is_some() {
            services.extend(self.imports.retained(None).map(|import| import.name()));
        } else if change.has_reachability {
            let imports = self.imports.retained(None);
            let affected = imports.filter(|import| self.endpoints.has_members(import.handle()));
            services.extend(affected.map(|import| import.name()));
        }
        services
    }
}

/// Refused offers of a linked cluster.
#[derive(Debug, Default)]
pub struct RefusedOffers {
    /// The most recent 20, oldest first.
    pub newest: VecDeque<RefusedOffer>,
    /// Total number refused.
    pub count: u64,
    /// Number dropped by the import limit.
    pub over_cap: u64,
}
