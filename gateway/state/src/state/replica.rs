//! This gateway's replica of the registry, and the gateways, keys and trust bundles in it.

use crate::node::{CaFiles, LocalNode, NodeError, SealKeyRing, ca_key};
use crate::{ClusterPeers, REGISTRY_NOT_RECEIVED, workload_id};
use causeway_catalog::{Catalog, ClusterState, Command, CommandBody};
use causeway_identity::{ClusterCa, IdentityError, SVID_TTL};
use causeway_model::{
    ClusterFacts, ClusterId, Defaults, GatewayFacts, GatewayRole, NodeId, Revision, SpiffeId,
    TrustDomain, WorkloadId,
};
use causeway_store::{CommittedChange, ProposeError, Registry};
use causeway_wire::CidKeys;
use causeway_wire::peer::PeerMessage;
use causeway_wire::view::{BundleView, CidSecret, ProbeSecret};
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

/// How long a sibling may take to confirm a message.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
const KEY_ROTATED: &str = "the seal key was rotated, and no gateway has sent the new one yet";

/// Trust domains, with the revision of each bundle's last change.
pub type TrustedDomains = Arc<BTreeMap<TrustDomain, Revision>>;

/// This gateway's identity, and its access to the cluster's replicated state.
pub struct ClusterReplica {
    /// This gateway's identity and keys.
    pub node: LocalNode,
    /// Its member of the Raft group.
    pub registry: Registry,
    started: Mutex<Instant>,
    /// Whether a read from the leader has succeeded since the process started.
    has_caught_up: AtomicBool,
    /// Has a further reference for each proposal in progress.
    proposals: Arc<()>,
    /// Those of the latest trust revision. All sessions share them.
    trusted: Mutex<Option<(Revision, TrustedDomains)>>,
    /// The CA, and the revision that activated it. Validating it takes several signatures.
    unsealed: Mutex<Option<(Revision, ClusterCa)>>,
}

impl ClusterReplica {
    pub(super) fn new(node: LocalNode, registry: Registry) -> Self {
        Self {
            started: Mutex::new(Instant::now()),
            has_caught_up: AtomicBool::new(false),
            proposals: Arc::default(),
            trusted: Mutex::default(),
            unsealed: Mutex::default(),
            node,
            registry,
        }
    }

    /// The local replica's catalog.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.registry.catalog()
    }

    /// Whether new workloads must wait for a quorum. A replica that was down may lack any number of
    /// policies and revocations, and only a leader can tell.
    pub fn is_unconfirmed(&self) -> bool {
        !self.has_caught_up.load(Ordering::Acquire) && self.catalog().defaults() >= Defaults::V0_3
    }

    pub(super) fn mark_caught_up(&self) {
        self.has_caught_up.store(true, Ordering::Release);
    }

    /// How long this process has been running.
    pub fn uptime(&self) -> Duration {
        self.started.lock().elapsed()
    }

    /// Counts the uptime from now, because sidecars could not connect before.
    pub fn reset_uptime(&self) {
        *self.started.lock() = Instant::now();
    }

    /// Proposes a change to the registry, on behalf of `by`.
    pub async fn propose(
        &self,
        by: &str,
        body: impl Into<CommandBody>,
    ) -> Result<CommittedChange, ProposeError> {
        let _in_progress = self.proposals.clone();
        self.registry.propose(command(by, body)).await
    }

    /// The number of calls of [`Self::propose`] in progress.
    pub fn pending_proposals(&self) -> usize {
        Arc::strong_count(&self.proposals) - 1
    }

    /// The cluster's seal keys, if this gateway has the current one.
    pub fn seal_keys(&self) -> Result<SealKeyRing, NodeError> {
        self.open_seal(&self.catalog()).map(|(_, ring)| ring)
    }

    /// The cluster in `catalog`, and its seal keys.
    pub(crate) fn open_seal<'a>(
        &self,
        catalog: &'a Catalog,
    ) -> Result<(&'a ClusterState, SealKeyRing), NodeError> {
        let facts = self.node.cluster();
        let known = self.node.seal_store().known();
        let cluster =
            catalog.cluster().ok_or_else(|| NodeError::seal(facts, &REGISTRY_NOT_RECEIVED))?;
        match SealKeyRing::open(&facts.trust_domain, &cluster.ca, &known) {
            Some(ring) => Ok((cluster, ring)),
            None if known.is_empty() => {
                Err(NodeError::seal(facts, &"this gateway has no seal key"))
            }
            None if cluster.ca.seal_rotation.is_some() => Err(NodeError::seal(facts, &KEY_ROTATED)),
            None => Err(NodeError::seal(facts, &IdentityError::Unseal)),
        }
    }

    /// The cluster's certificate authority, if this gateway can sign.
    pub fn ca(&self) -> Result<ClusterCa, NodeError> {
        let catalog = self.catalog();
        let now = SystemTime::now();
        let (cluster, ring) = self.open_seal(&catalog)?;
        let mut unsealed = self.unsealed.lock();
        let is_current = |cached: &&(Revision, ClusterCa)| {
            cached.0 == cluster.ca.activated && now < cached.1.expires()
        };
        if let Some((_, ca)) = unsealed.as_ref().filter(is_current) {
            return Ok(ca.clone());
        }
        match ca_key::unseal(cluster, &ring, now) {
            Ok(ca) => Ok(unsealed.insert((cluster.ca.activated, ca)).1.clone()),
            // Replacing an expired CA needs a quorum, which needs valid certificates.
            Err(error) => (self.node.ca_files().and_then(CaFiles::last_valid))
                .filter(|ca| now < ca.expires())
                .filter(|ca| cluster.ca.roots.iter().any(|root| root == ca.root_der()))
                .ok_or(NodeError::InvalidCa(error)),
        }
    }

    /// No SVID of this cluster is valid for longer.
    pub fn longest_lifetime(&self) -> Duration {
        let allowed =
            self.catalog().cluster().map_or(0, |cluster| cluster.ca.longest_lifetime_secs);
        SVID_TTL.max(Duration::from_secs(allowed))
    }

    /// The lifetime of the SVIDs that this gateway signs for workloads.
    pub fn workload_lifetime(&self) -> Duration {
        self.node.ca_settings().workload_lifetime.min(self.longest_lifetime())
    }

    /// The same for gateways and forwarders.
    pub fn gateway_lifetime(&self) -> Duration {
        self.node.ca_settings().gateway_lifetime.min(self.longest_lifetime())
    }

    /// Whether this gateway leads the registry.
    pub fn is_leader(&self) -> bool {
        self.registry.status().leader == Some(self.node.id())
    }

    /// The name of this or a linked cluster, or else its id.
    pub fn cluster_name(&self, id: ClusterId) -> String {
        let catalog = self.catalog();
        let own = self.node.cluster();
        let known = catalog.link_by_id(id).map(|link| &link.peer).or((id == own.id).then_some(own));
        known.map_or_else(|| id.to_string(), |cluster| cluster.name.to_string())
    }

    /// This cluster's facts, as stored in `node.json`.
    pub fn cluster(&self) -> ClusterFacts {
        self.node.cluster().clone()
    }

    /// The role of gateway `node` of this cluster. Uses the seed gateways while the replica is
    /// empty.
    pub fn role_of(&self, node: NodeId) -> Option<GatewayRole> {
        self.gateways().iter().find(|gateway| gateway.node == node).map(|gateway| gateway.role)
    }

    /// The keys for WORKLOAD connection IDs.
    pub(crate) fn cid_keys(&self, catalog: &Catalog) -> CidKeys {
        let keys = catalog
            .cluster()
            .map(|cluster| cluster.cid_keys.iter().map(|(&epoch, key)| (epoch, key.0)));
        CidKeys::new(self.node.cluster().id, keys.into_iter().flatten())
    }

    /// The keys for WORKLOAD connection IDs, in the form sent to sidecars.
    pub fn cid_secrets(&self) -> Vec<CidSecret> {
        let catalog = self.catalog();
        let keys = catalog.cluster().into_iter().flat_map(|cluster| &cluster.cid_keys);
        keys.map(|(&epoch, key)| CidSecret { epoch, key: key.0 }).collect()
    }

    /// The newest probe key for `workload`.
    pub fn probe_secret(&self, workload: WorkloadId) -> Option<ProbeSecret> {
        let catalog = self.catalog();
        let (epoch, key) = catalog.cluster()?.newest_probe_key()?;
        Some(ProbeSecret { epoch, key: causeway_wire::probe::workload_key(&key.0, workload) })
    }

    /// Mints a workload id for `identity`. `None` while the replica is empty.
    pub fn mint_workload(&self, identity: &SpiffeId) -> Option<WorkloadId> {
        let catalog = self.catalog();
        let (_, key) = catalog.cluster()?.newest_probe_key()?;
        Some(workload_id::mint(&key.0, identity, rand::random()))
    }

    /// Whether `workload` was issued to `identity`.
    pub fn owns_workload_id(&self, identity: &SpiffeId, workload: WorkloadId) -> bool {
        let catalog = self.catalog();
        let keys = catalog.cluster().into_iter().flat_map(|cluster| cluster.probe_keys.values());
        workload_id::was_minted_for(keys.map(|key| &key.0), identity, workload)
    }

    /// The cluster's gateways.
    pub fn gateways(&self) -> Vec<GatewayFacts> {
        let catalog = self.catalog();
        if catalog.gateways().len() > 0 {
            catalog.gateways().cloned().collect()
        } else {
            self.node.seeds()
        }
    }

    /// The trust domains for sidecars: of this cluster, and the linked ones that do not refuse it.
    pub fn trusted_domains(&self, catalog: &Catalog) -> TrustedDomains {
        let mut cached = self.trusted.lock();
        let revision = catalog.trust_revision();
        if let Some((_, domains)) = cached.as_ref().filter(|(at, _)| *at == revision) {
            return domains.clone();
        }
        // A refusing member forwards no more packets, so its sidecars cannot close connections.
        let linked = catalog.links().filter(|link| !catalog.is_refused_by(link));
        let linked = linked.map(|link| (link.peer.trust_domain.clone(), link.trust_changed));
        let own = (self.node.cluster().trust_domain.clone(), catalog.own_trust_revision());
        cached.insert((revision, Arc::new(linked.chain([own]).collect()))).1.clone()
    }

    /// The trust bundle of this or a linked cluster.
    pub fn bundle(&self, catalog: &Catalog, trust_domain: &TrustDomain) -> Option<BundleView> {
        if *trust_domain == self.node.cluster().trust_domain {
            return Some(self.own_bundle(catalog));
        }
        catalog.link_by_domain(trust_domain).map(|link| BundleView {
            trust_domain: trust_domain.clone(),
            roots: link.roots.clone(),
            revoked: link.revoked.clone(),
        })
    }

    /// The trust bundle of this cluster.
    pub fn own_bundle(&self, catalog: &Catalog) -> BundleView {
        let trust_domain = self.node.cluster().trust_domain.clone();
        let roots = catalog
            .cluster()
            .map_or_else(|| self.node.roots().to_vec(), |cluster| cluster.ca.roots.clone());
        let revoked = catalog.revoked().map(|revoked| revoked.revocation.clone()).collect();
        BundleView { trust_domain, roots, revoked }
    }

    /// Whether linked clusters reach this gateway at an address that a sibling has too.
    pub fn is_load_balanced(&self) -> bool {
        self.node.facts().shares_link_addr(&self.gateways())
    }

    /// Sends `message` to each connected sibling that serves sidecars. Returns those that did not
    /// confirm it, such as older releases.
    pub async fn tell_gateways(&self, peers: &ClusterPeers, message: PeerMessage) -> Vec<NodeId> {
        let mut nodes = peers.connected();
        nodes.retain(|node| self.role_of(*node) == Some(GatewayRole::Gateway));
        let requests =
            nodes.iter().map(|node| peers.request(*node, message.clone(), CONFIRM_TIMEOUT));
        let replies = join_all(requests).await;
        let mut unconfirmed = Vec::new();
        for (node, reply) in nodes.into_iter().zip(replies) {
            if let Err(error) = reply {
                tracing::debug!(%node, %error, "a gateway has not confirmed a message");
                unconfirmed.push(node);
            }
        }
        unconfirmed
    }
}

/// Builds a registry command from `by` with the current time.
pub fn command(by: &str, body: impl Into<CommandBody>) -> Command {
    let by = by.chars().take(200).collect();
    Command { at: causeway_runtime::clock::unix_now(), by, body: body.into() }
}
