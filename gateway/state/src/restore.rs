//! Restores a cluster that lost its gateways from a registry backup.
//!
//! The CA key in the backup is sealed, so the seal key is needed too: `seal.key` in the data
//! directory of any signing gateway. The new gateway gets a new node id. The old gateways are
//! removed permanently, because their replicas belong to the lost Raft group and two groups would
//! diverge. [`recover`] does the same in place from a stopped gateway's registry.

mod contents;
mod recover;

pub use contents::{BackupContents, ValidCredentials};
pub use recover::{Recovered, recover};

use crate::node::{
    GatewayDataDir, NodeError, NodeFile, SealKeyRing, ca_key, encode_roots, read_seal_keys,
};
use causeway_catalog::{AuditEntry, Catalog, ClusterState};
use causeway_identity::{IdentityError, SVID_TTL, SealKey, Svid};
use causeway_model::{
    ClusterName, GatewayFacts, GatewayRole, Incarnation, NodeId, Revision, SpiffeId,
};
use causeway_runtime::clock::unix_now;
use causeway_store::{BackupError, RegistryBackup, StoreConfig, StoreError};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// How long a restore is reported.
pub const REPORT_PERIOD: Duration = Duration::from_hours(24);

/// The restore to report, and its age.
pub fn recent_restore(catalog: &Catalog) -> Option<(&AuditEntry, Duration)> {
    let restore = catalog.last_restore()?;
    let age = Duration::from_secs(unix_now().saturating_sub(restore.at));
    (age < REPORT_PERIOD).then_some((restore, age))
}

/// Why a backup was not restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup cannot be read.
    #[error("{path}: {source}")]
    Backup {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: BackupError,
    },
    /// A data directory operation failed.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The directory is already in use.
    #[error("{path} already contains a gateway: use an empty --data-dir")]
    Occupied {
        /// The directory.
        path: PathBuf,
    },
    /// There is nothing to recover.
    #[error(
        "{path} is not the data directory of a signing gateway: use that of the cluster's most \
         recently running gateway"
    )]
    NoGateway {
        /// The directory.
        path: PathBuf,
    },
    /// The seal key cannot unseal the CA key.
    #[error(
        "the seal key in {path} does not unseal the backup's certificate authority ({cause}): use \
         seal.key from a signing gateway of cluster {cluster}"
    )]
    WrongKey {
        /// The file with the key.
        path: PathBuf,
        /// The backup's cluster.
        cluster: ClusterName,
        /// Why unsealing failed.
        cause: String,
    },
    /// A certificate or key operation failed.
    #[error("cannot create the restored gateway's identity: {0}")]
    Identity(#[from] IdentityError),
    /// The registry cannot be created.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl RestoreError {
    /// Stable reason code.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Backup { source, .. } => source.reason(),
            Self::Node(_) => "disk",
            Self::Occupied { .. } => "data-dir-occupied",
            Self::NoGateway { .. } => "no-gateway",
            Self::WrongKey { .. } => "wrong-seal-key",
            Self::Identity(error) => error.reason().as_str(),
            Self::Store(error) => error.reason().as_str(),
        }
    }
}

/// What was restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The cluster.
    pub cluster: ClusterName,
    /// The new gateway.
    pub node: NodeId,
    /// The backup's revision.
    pub revision: Revision,
    /// The restored registry's revisions start after this one.
    pub continues_after: Revision,
    /// When the backup was taken, in seconds since the Unix epoch.
    pub created_at: u64,
    /// The removed gateways.
    pub removed: Vec<NodeId>,
    /// What the registry has.
    pub contents: BackupContents,
}

/// What a restore would bring back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedBackup {
    /// The cluster.
    pub cluster: ClusterName,
    /// The backup's revision.
    pub revision: Revision,
    /// When the backup was taken, in seconds since the Unix epoch.
    pub created_at: u64,
    /// The release that took it.
    pub release: String,
    /// Whether its certificate authority has expired.
    pub is_ca_expired: bool,
    /// What it has.
    pub contents: BackupContents,
}

/// Checks that `backup` can be restored with the key in `seal_key_file`. Writes nothing, and
/// contacts nobody.
///
/// # Errors
/// As for [`restore`].
pub fn rehearse(
    backup: &[u8],
    from: &Path,
    seal_key_file: &Path,
) -> Result<VerifiedBackup, RestoreError> {
    let backup = read(backup, from)?;
    let keys = read_seal_keys(seal_key_file)?;
    let (cluster, ring) = unseal(&backup, &keys, seal_key_file)?;
    let svid = issue_svid(&cluster, &ring, NodeId(1))?;
    Ok(VerifiedBackup {
        is_ca_expired: svid.not_after() <= SystemTime::now(),
        contents: BackupContents::of(&backup.catalog, causeway_runtime::clock::unix_now()),
        cluster: backup.cluster,
        revision: backup.revision,
        created_at: backup.created_at,
        release: backup.release,
    })
}

fn read(backup: &[u8], from: &Path) -> Result<RegistryBackup, RestoreError> {
    RegistryBackup::read(backup)
        .map_err(|source| RestoreError::Backup { path: from.to_owned(), source })
}

/// Finds the keys that open the backup's certificate authority.
fn unseal(
    backup: &RegistryBackup,
    keys: &[SealKey],
    seal_key_file: &Path,
) -> Result<(ClusterState, SealKeyRing), RestoreError> {
    let cluster = backup.catalog.cluster().cloned().ok_or(StoreError::NotInitialised)?;
    let ring = SealKeyRing::open(&backup.trust_domain, &cluster.ca, keys).ok_or_else(|| {
        let path = seal_key_file.to_owned();
        let cause = IdentityError::Unseal.to_string();
        RestoreError::WrongKey { path, cluster: backup.cluster.clone(), cause }
    })?;
    Ok((cluster, ring))
}

/// Initializes `data_dir` for a new gateway with the registry from `backup`. No gateway may be
/// running there. Blocks.
///
/// # Errors
/// See [`RestoreError`]. A failure leaves nothing that a gateway would start from.
pub fn restore(
    backup: &[u8],
    from: &Path,
    data_dir: &Path,
    seal_key_file: &Path,
) -> Result<Restored, RestoreError> {
    let backup = read(backup, from)?;
    let files = GatewayDataDir::open(data_dir)?;
    if files.load_node()?.is_some() {
        return Err(RestoreError::Occupied { path: data_dir.to_owned() });
    }
    let keys = files.load_seal(Some(seal_key_file), GatewayRole::Gateway)?;
    write_data_dir(&files, backup, &keys, seal_key_file)
}

/// Writes the files of a new gateway with the registry from `backup`.
fn write_data_dir(
    files: &GatewayDataDir,
    backup: RegistryBackup,
    keys: &[SealKey],
    seal_key_file: &Path,
) -> Result<Restored, RestoreError> {
    let mut catalog = backup.catalog.clone();
    let removed: Vec<NodeId> = catalog.gateways().map(|gateway| gateway.node).collect();
    let (cluster, ring) = unseal(&backup, keys, seal_key_file)?;
    let now = causeway_runtime::clock::unix_now();
    let node = NodeId(rand::random::<u64>().max(1));
    let svid = issue_svid(&cluster, &ring, node)?;
    // The gateway publishes its addresses when it starts.
    let facts = GatewayFacts {
        node,
        role: GatewayRole::Gateway,
        locality: cluster.facts.locality.clone(),
        cluster_addrs: Vec::new(),
        link_addrs: Vec::new(),
    };
    catalog.replace_gateways(facts.clone(), now);
    catalog.start_incarnation(Incarnation(rand::random()));
    let mut restored = Restored {
        cluster: backup.cluster.clone(),
        node,
        revision: backup.revision,
        continues_after: Revision(0),
        created_at: backup.created_at,
        removed,
        contents: BackupContents::of(&catalog, now),
    };
    let registry = files.registry_dir();
    causeway_runtime::files::create_private_dir(&registry).map_err(NodeError::from)?;
    restored.continues_after =
        causeway_store::restore(&StoreConfig::new(registry, node), backup, catalog, now)?;
    files.save_identity(&svid)?;
    files.save_seal(ring.keys())?;
    // Written last, because it marks the directory as complete.
    let file = NodeFile {
        cluster: cluster.facts,
        node,
        role: GatewayRole::Gateway,
        roots: encode_roots(&cluster.ca.roots),
        seeds: vec![facts],
    };
    files.save_node(&file)?;
    Ok(restored)
}

/// Signs the new gateway's SVID. If the backup's CA has expired, so has the SVID, and the gateway
/// replaces it with the CA in its files.
fn issue_svid(
    cluster: &ClusterState,
    ring: &SealKeyRing,
    node: NodeId,
) -> Result<Svid, IdentityError> {
    let id = SpiffeId::gateway(&cluster.facts.trust_domain, node);
    let issue = |at| ca_key::issue_svid(&ca_key::unseal(cluster, ring, at)?, &id, at, SVID_TTL);
    let activated = UNIX_EPOCH.checked_add(Duration::from_secs(cluster.ca.activated_at));
    issue(SystemTime::now()).or_else(|error| activated.and_then(|at| issue(at).ok()).ok_or(error))
}
