//! This gateway's identity, its cluster membership, and the files that store them.
//!
//! ```text
//! DATA-DIR/lock           held while a process runs
//! DATA-DIR/node.json      cluster, node id, role, roots, seed gateways
//! DATA-DIR/incarnation    number of the last start
//! DATA-DIR/identity.pem   key and SVID (0600)
//! DATA-DIR/join-key.der   key for the join request, until it succeeds (0600)
//! DATA-DIR/seal.key       key that seals the CA key (0600; not on forwarders)
//! DATA-DIR/seal-rotated.key  seal keys from rotations (0600)
//! DATA-DIR/registry/      registry replica
//! ```

mod address_conflict;
mod bootstrap;
mod ca_files;
pub(crate) mod ca_key;
mod data_dir;
mod join;
mod recover_command;
mod seal_ring;
mod seal_store;

pub use address_conflict::AddressOccupant;
pub use ca_files::{CaFileError, CaFiles};
pub(crate) use data_dir::{GatewayDataDir, encode_roots, read_seal_keys};
pub use seal_ring::SealKeyRing;
pub use seal_store::SealKeyStore;

use crate::config::{AdvertiseScope, CaSettings, GatewayConfig};
use address_conflict::{OccupantQuery, find_occupant};
use causeway_identity::{
    BundleStore, ClusterCa, IdentityError, KeyPair, Svid, SvidSource, TrustBundle,
};
use causeway_model::{
    ClusterFacts, Defaults, GatewayFacts, GatewayName, GatewayRole, HostPort, Locality, NodeId,
    SpiffeId,
};
use causeway_transport::TransportSettings;
use recover_command::recover_command;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::watch;

/// Contents of `node.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeFile {
    /// The cluster that the gateway belongs to.
    pub cluster: ClusterFacts,
    /// Its node id.
    pub node: NodeId,
    /// Its role, which is fixed when it joins.
    pub role: GatewayRole,
    /// The cluster's root certificates, as hexadecimal DER.
    pub(crate) roots: Vec<String>,
    /// The cluster's gateways when this one joined.
    pub(crate) seeds: Vec<GatewayFacts>,
}

impl NodeFile {
    /// The identity that this node must have, which includes its role.
    pub fn spiffe_id(&self) -> SpiffeId {
        SpiffeId::node(&self.cluster.trust_domain, self.role, self.node)
    }
}

/// Why a gateway cannot load, create or use its identity.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A file operation failed.
    #[error(transparent)]
    Disk(#[from] causeway_runtime::DiskError),
    /// Another process has locked the directory.
    #[error(transparent)]
    Locked(#[from] causeway_runtime::LockError),
    /// A file is missing or corrupt.
    #[error("{path}: {cause}; {fix}")]
    Damaged {
        /// The file.
        path: String,
        /// What is wrong with it.
        cause: String,
        /// What to do.
        fix: &'static str,
    },
    /// The directory belongs to another cluster.
    #[error(
        "the data directory {path} belongs to cluster {found}, not to {wanted}: use another \
         --data-dir, or --cluster {found}"
    )]
    OtherCluster {
        /// The directory.
        path: String,
        /// The cluster it belongs to.
        found: String,
        /// The configured cluster.
        wanted: String,
    },
    /// The directory belongs to a gateway of another role.
    #[error(
        "the data directory {path} belongs to a {found}, not to a {wanted}: a gateway's role is \
         fixed when it joins; join with a new --data-dir and a new token"
    )]
    OtherRole {
        /// The directory.
        path: String,
        /// The stored role.
        found: GatewayRole,
        /// The configured role.
        wanted: GatewayRole,
    },
    /// A certificate or key operation failed.
    #[error("{what}: {source}")]
    Identity {
        /// The operation.
        what: &'static str,
        /// Why it failed.
        source: IdentityError,
    },
    /// The CA for a new cluster cannot be read.
    #[error(transparent)]
    CaFile(#[from] Box<CaFileError>),
    /// The CA's certificates are not valid now.
    #[error(
        "{0}; check the clock, or give the gateways a valid intermediate with --ca-certificate-file"
    )]
    InvalidCa(IdentityError),
    /// Joining failed.
    #[error("cannot join cluster {cluster}: {cause}")]
    Join {
        /// The cluster.
        cluster: String,
        /// Why, and what to do.
        cause: String,
    },
    /// This gateway would create a cluster that already exists.
    #[error(
        "cluster {cluster} already exists: gateway {} responds at {}, which this gateway also \
         advertises. To join that cluster, start this gateway with --join and a token from \
         `causeway token create --role gateway`. To create a separate cluster, use another \
         --advertise and --cluster",
        occupant.id,
        occupant.addr
    )]
    Exists {
        /// The cluster.
        cluster: String,
        /// The gateway that responded.
        occupant: Box<AddressOccupant>,
    },
    /// The seal key is missing or unusable.
    #[error(
        "cannot sign for cluster {cluster}: {cause}; pass the cluster's key with --seal-key-file \
         (it is seal.key in the data directory of every signing gateway)"
    )]
    Seal {
        /// The cluster.
        cluster: String,
        /// Why.
        cause: String,
    },
}

impl NodeError {
    pub(crate) fn seal(cluster: &ClusterFacts, cause: &impl ToString) -> Self {
        Self::Seal { cluster: cluster.name.to_string(), cause: cause.to_string() }
    }

    pub(crate) fn identity(what: &'static str) -> impl FnOnce(IdentityError) -> Self {
        move |source| Self::Identity { what, source }
    }
}

struct Inner {
    file: NodeFile,
    roots: Vec<Vec<u8>>,
    facts: GatewayFacts,
    /// Link addresses set at runtime, which override the configured ones.
    link_addrs: watch::Sender<Option<Vec<HostPort>>>,
    name: Option<GatewayName>,
    bundles: BundleStore,
    svid: SvidSource,
    seal: SealKeyStore,
    ca_files: Option<CaFiles>,
    ca_settings: CaSettings,
    defaults_setting: Defaults,
    files: GatewayDataDir,
    incarnation: u64,
    listen: Vec<SocketAddr>,
    transport: TransportSettings,
    seal_key_file: Option<PathBuf>,
}

/// This gateway's identity and keys. Cheap to clone.
#[derive(Clone)]
pub struct LocalNode(Arc<Inner>);

impl LocalNode {
    /// Opens the data directory. On first start, either joins with a token or creates a new cluster
    /// and returns the command that initializes it.
    pub async fn open(
        config: &GatewayConfig,
        listen: &[SocketAddr],
    ) -> Result<(Self, Option<causeway_catalog::InitCluster>), NodeError> {
        let files = GatewayDataDir::open(&config.data_dir)?;
        let facts = |node| advertised_facts(config, listen, node);
        let (file, svid, seal, init) = match files.load_node()? {
            Some(file) => {
                check_matches_config(config, &file)?;
                files.check_registry(&file)?;
                let seal = files.load_seal(config.seal_key_file.as_deref(), file.role)?;
                let svid = files.load_identity(&file.spiffe_id())?;
                // Left over if a previous start crashed right after joining.
                files.remove_join_key();
                (file, svid, seal, None)
            }
            None => match &config.join {
                Some(token) => {
                    let joined = join::join(config, token, facts, &files).await?;
                    (joined.file, joined.svid, joined.seal, None)
                }
                None => {
                    check_cluster_is_new(config, listen, &facts(NodeId::ANY)).await?;
                    let first = bootstrap::create_cluster(config, facts, &files)?;
                    (first.file, first.svid, vec![first.seal], Some(first.init))
                }
            },
        };
        let roots = data_dir::decode_roots(&files, &file)?;
        let bundle = TrustBundle::new(file.cluster.trust_domain.clone(), roots.clone())
            .map_err(NodeError::identity("the cluster's root certificates"))?;
        let bundles = BundleStore::new();
        bundles.set(bundle).map_err(NodeError::identity("the cluster's root certificates"))?;
        let facts = facts(file.node);
        let incarnation = files.next_incarnation(causeway_runtime::clock::unix_now_ms())?;
        let svid = SvidSource::new(svid);
        let listen = listen.to_vec();
        let transport = config.transport.clone();
        let name = config.name.clone();
        let seal_key_file = config.seal_key_file.clone();
        let ca_files = CaFiles::new(&config.ca);
        if let Some(given) = &ca_files {
            // Needed at once if the registry's CA has expired. `ca_renewal` reports any error.
            let _ = given.load(Some(&file.cluster.trust_domain));
        }
        let inner = Inner {
            roots,
            facts,
            link_addrs: watch::Sender::default(),
            name,
            bundles,
            svid,
            seal: files.seal_store(seal_key_file.as_deref(), seal),
            ca_files,
            ca_settings: config.ca.clone(),
            defaults_setting: config.defaults,
            files,
            file,
            incarnation,
            listen,
            transport,
            seal_key_file,
        };
        Ok((Self(Arc::new(inner)), init))
    }

    /// Finds a gateway of another cluster at one of this gateway's advertised addresses. Takes up
    /// to 2 s.
    pub async fn find_occupant(&self) -> Option<AddressOccupant> {
        let addrs = self.addresses();
        let own = Some(&self.cluster().trust_domain);
        let listen = &self.0.listen;
        let settings = &self.0.transport;
        find_occupant(OccupantQuery { addrs: &addrs, listen, own, settings }).await
    }

    /// This gateway's node id.
    pub fn id(&self) -> NodeId {
        self.0.file.node
    }

    /// The number of this start, greater than that of every earlier one.
    pub(crate) fn incarnation(&self) -> u64 {
        self.0.incarnation
    }

    /// Writes `node.json`, which marks the first start as complete.
    pub fn finish_first_start(&self) -> Result<(), NodeError> {
        self.0.files.save_node(&self.0.file)
    }

    /// The directory of the registry replica.
    pub fn registry_dir(&self) -> std::path::PathBuf {
        self.0.files.registry_dir()
    }

    /// The data directory.
    pub(crate) fn data_dir(&self) -> &std::path::Path {
        self.0.files.dir()
    }

    /// The command that recovers the cluster from this gateway after permanent loss of quorum.
    pub fn recover_command(&self) -> String {
        recover_command(self.0.files.dir(), self.0.seal_key_file.as_deref())
    }

    /// The directories that this gateway writes to, the data directory first.
    pub(crate) fn dirs(&self) -> Vec<std::path::PathBuf> {
        vec![self.0.files.dir().to_owned(), self.registry_dir()]
    }

    /// The cluster that this gateway belongs to.
    pub fn cluster(&self) -> &ClusterFacts {
        &self.0.file.cluster
    }

    /// Whether this is a full gateway or a forwarder.
    pub fn role(&self) -> GatewayRole {
        self.0.file.role
    }

    /// Where this gateway runs.
    pub fn locality(&self) -> &Locality {
        &self.0.facts.locality
    }

    /// This gateway's role, locality and advertised addresses.
    pub fn facts(&self) -> GatewayFacts {
        let mut facts = self.0.facts.clone();
        if let Some(link_addrs) = &*self.0.link_addrs.borrow() {
            facts.link_addrs.clone_from(link_addrs);
        }
        facts
    }

    /// Sets the addresses advertised to linked clusters.
    pub fn advertise_to_links(&self, addrs: Vec<HostPort>) {
        self.0.link_addrs.send_if_modified(|known| {
            let is_new = known.as_ref() != Some(&addrs);
            *known = Some(addrs);
            is_new
        });
    }

    /// Subscribes to changes of [`Self::facts`].
    pub fn watch_facts(&self) -> watch::Receiver<Option<Vec<HostPort>>> {
        self.0.link_addrs.subscribe()
    }

    /// All advertised addresses.
    pub fn addresses(&self) -> Vec<HostPort> {
        addresses(&self.facts())
    }

    /// The display name, if any.
    pub fn name(&self) -> Option<&GatewayName> {
        self.0.name.as_ref()
    }

    /// The gateways to contact while the replica is empty.
    pub fn seeds(&self) -> Vec<GatewayFacts> {
        self.0.file.seeds.clone()
    }

    /// The cluster's root certificates when this gateway joined.
    pub fn roots(&self) -> &[Vec<u8>] {
        &self.0.roots
    }

    /// The trust bundles of this and all linked clusters.
    pub fn bundles(&self) -> &BundleStore {
        &self.0.bundles
    }

    /// This gateway's current SVID.
    pub fn svid(&self) -> &SvidSource {
        &self.0.svid
    }

    /// The seal keys that this gateway has.
    pub fn seal_store(&self) -> &SealKeyStore {
        &self.0.seal
    }

    /// The files with the cluster's intermediate CA, if any are configured.
    pub fn ca_files(&self) -> Option<&CaFiles> {
        self.0.ca_files.as_ref()
    }

    /// This gateway's `defaults` setting. Behavior follows the cluster's value in the catalog.
    pub fn defaults_setting(&self) -> Defaults {
        self.0.defaults_setting
    }

    pub(crate) fn ca_settings(&self) -> &CaSettings {
        &self.0.ca_settings
    }

    /// SHA-256 of the root that this gateway's SVID chains to, or zeros if it is not in the bundle.
    pub fn own_root(&self) -> [u8; 32] {
        let bundle = self.bundles().get(&self.cluster().trust_domain);
        bundle.and_then(|bundle| bundle.root_of(self.svid().current().chain())).unwrap_or_default()
    }

    /// The SPIFFE ID of this gateway.
    pub fn spiffe_id(&self) -> SpiffeId {
        self.0.file.spiffe_id()
    }

    /// A per-process secret for cookies.
    pub fn random_secret() -> [u8; 32] {
        rand::random()
    }

    /// Replaces this gateway's SVID, in memory and on disk.
    pub fn replace_svid(&self, chain: Vec<Vec<u8>>, key: KeyPair) -> Result<(), NodeError> {
        self.store_svid(Svid::new(chain, key).map_err(NodeError::identity("the new SVID"))?)
    }

    fn store_svid(&self, svid: Svid) -> Result<(), NodeError> {
        self.0.files.save_identity(&svid)?;
        self.0.svid.replace(svid);
        Ok(())
    }

    /// Issues this gateway a new SVID with the cluster's CA.
    pub fn sign_own(&self, ca: &ClusterCa, lifetime: Duration) -> Result<(), NodeError> {
        let svid = ca_key::issue_svid(ca, &self.spiffe_id(), SystemTime::now(), lifetime);
        self.store_svid(svid.map_err(NodeError::identity("signing this gateway's SVID"))?)
    }
}

fn check_matches_config(config: &GatewayConfig, file: &NodeFile) -> Result<(), NodeError> {
    let path = config.data_dir.display().to_string();
    let other = |found: String, wanted: String| NodeError::OtherCluster {
        path: path.clone(),
        found,
        wanted,
    };
    if file.cluster.name != config.cluster {
        return Err(other(file.cluster.name.to_string(), config.cluster.to_string()));
    }
    if let Some(token) = &config.join
        && token.core.trust_domain != file.cluster.trust_domain
    {
        let named = |cluster: &dyn std::fmt::Display, domain: &dyn std::fmt::Display| {
            format!("{cluster} ({domain})")
        };
        return Err(other(
            named(&file.cluster.name, &file.cluster.trust_domain),
            named(&token.core.cluster, &token.core.trust_domain),
        ));
    }
    if let Some(domain) =
        config.trust_domain.as_ref().filter(|domain| **domain != file.cluster.trust_domain)
    {
        return Err(other(file.cluster.trust_domain.to_string(), domain.to_string()));
    }
    if file.role != config.role {
        return Err(NodeError::OtherRole { path, found: file.role, wanted: config.role });
    }
    Ok(())
}

/// All addresses that a gateway advertises.
fn addresses(facts: &GatewayFacts) -> Vec<HostPort> {
    let mut addrs = facts.cluster_addrs.clone();
    addrs.extend(
        facts.link_addrs.iter().filter(|addr| !facts.cluster_addrs.contains(addr)).cloned(),
    );
    addrs
}

/// Refuses to create a cluster that already exists, as a second replica with the same flags would.
async fn check_cluster_is_new(
    config: &GatewayConfig,
    listen: &[SocketAddr],
    facts: &GatewayFacts,
) -> Result<(), NodeError> {
    let addrs = addresses(facts);
    let query = OccupantQuery { addrs: &addrs, listen, own: None, settings: &config.transport };
    let Some(occupant) = find_occupant(query).await else { return Ok(()) };
    if occupant.belongs_to(&config.cluster, config.trust_domain.as_ref()) {
        return Err(NodeError::Exists {
            cluster: config.cluster.to_string(),
            occupant: Box::new(occupant),
        });
    }
    tracing::warn!(
        addr = %occupant.addr, gateway = %occupant.id,
        "a gateway of another cluster responds at an address that this gateway advertises: this \
         gateway is unreachable there"
    );
    Ok(())
}

/// This gateway's facts, using the advertised addresses or else the listen addresses.
fn advertised_facts(config: &GatewayConfig, listen: &[SocketAddr], node: NodeId) -> GatewayFacts {
    let addrs_for = |scope: AdvertiseScope| -> Vec<HostPort> {
        let advertised: Vec<HostPort> = config
            .advertise
            .iter()
            .filter(|advertised| {
                advertised.scope == scope || advertised.scope == AdvertiseScope::All
            })
            .map(|advertised| advertised.addr.clone())
            .collect();
        let own = listen
            .iter()
            .filter(|addr| !addr.ip().is_unspecified())
            .map(|&addr| HostPort::from(addr));
        if advertised.is_empty() { own.collect() } else { advertised }
    };
    GatewayFacts {
        node,
        role: config.role,
        locality: config.locality.clone(),
        cluster_addrs: addrs_for(AdvertiseScope::Cluster),
        link_addrs: addrs_for(AdvertiseScope::Link),
    }
}
