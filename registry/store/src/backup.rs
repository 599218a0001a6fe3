//! Backup and restore of the catalog.
//!
//! ```text
//! magic (16) | backup record, which contains the catalog record
//! ```
//!
//! Each record has its own version, length and checksum (`record`), so the catalog and backup
//! formats are versioned separately. Backups are secret: they contain the connection ID keys, the
//! probe keys and the sealed CA key.

use crate::config::StoreConfig;
use crate::disk::{self, put};
use crate::format::{EntryId, SnapshotHeader, StoredMembers, StoredVote};
use crate::member::{DiskId, RaftMember};
use crate::record::{RecordError, RecordKind, decode_record, encode_record};
use crate::registry::Registry;
use crate::{StoreError, disk::DatabaseError};
use causeway_catalog::Catalog;
use causeway_model::{ClusterId, ClusterName, NodeId, REVISION_GAP, Revision, TrustDomain};
use redb::WriteTransaction;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

const MAGIC: &[u8; 16] = b"CAUSEWAY-BACKUP\n";

/// Why a file cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The file does not start with the backup magic.
    #[error("this is not a registry backup: specify a file written by `causeway backup`")]
    NotABackup,
    /// The file is truncated.
    #[error("the backup is truncated after {found} bytes: copy it again or take another backup")]
    Truncated {
        /// The file's size in bytes.
        found: usize,
    },
    /// The contents are corrupt.
    #[error("the backup is damaged: {cause}; copy it again or take another backup")]
    Damaged {
        /// What is wrong.
        cause: String,
    },
    /// A later release wrote it.
    #[error(
        "the {what} has version {found}, but this release supports up to {known}: restore it with \
         the release that made it, or a later one"
    )]
    Newer {
        /// Which part.
        what: &'static str,
        /// Its version.
        found: u16,
        /// The newest version this release reads.
        known: u16,
    },
}

impl BackupError {
    /// The stable code for logs and responses.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NotABackup => "not-a-backup",
            Self::Truncated { .. } => "truncated",
            Self::Damaged { .. } => "damaged",
            Self::Newer { .. } => "newer-format",
        }
    }

    fn from_envelope(kind: RecordKind, error: &RecordError, found: usize) -> Self {
        match *error {
            RecordError::Short(_) => Self::Truncated { found },
            RecordError::Length { announced, found: there } if there < announced => {
                Self::Truncated { found }
            }
            RecordError::Version { found, known } => {
                Self::Newer { what: kind.name(), found, known }
            }
            _ => Self::Damaged { cause: error.to_string() },
        }
    }
}

/// A backup's metadata and its still encoded catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BackupRecord {
    created_at: u64,
    cluster: ClusterName,
    id: ClusterId,
    trust_domain: TrustDomain,
    revision: Revision,
    release: String,
    catalog: Vec<u8>,
}

/// A decoded and verified backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryBackup {
    /// When it was taken, in seconds since the Unix epoch.
    pub created_at: u64,
    /// The cluster's name.
    pub cluster: ClusterName,
    /// The cluster's ID.
    pub id: ClusterId,
    /// The cluster's trust domain.
    pub trust_domain: TrustDomain,
    /// The revision of the catalog.
    pub revision: Revision,
    /// The release that created it.
    pub release: String,
    /// The catalog.
    pub catalog: Catalog,
}

impl Registry {
    /// Encodes the local catalog as a backup. Call [`Registry::current`] first to bring it up to
    /// date.
    ///
    /// # Errors
    /// There is no cluster yet, or the catalog cannot be encoded.
    pub fn backup(&self) -> Result<Vec<u8>, StoreError> {
        let catalog = self.catalog();
        let facts = &catalog.cluster().ok_or(StoreError::NotInitialised)?.facts;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let unencodable =
            |error: causeway_wire::CodecError| StoreError::Config { cause: error.to_string() };
        let head = BackupRecord {
            created_at: now,
            cluster: facts.name.clone(),
            id: facts.id,
            trust_domain: facts.trust_domain.clone(),
            revision: catalog.revision(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            catalog: encode_record(RecordKind::Snapshot, &catalog).map_err(unencodable)?,
        };
        let record = encode_record(RecordKind::Backup, &head).map_err(unencodable)?;
        Ok([&MAGIC[..], &record].concat())
    }
}

impl RegistryBackup {
    /// Decodes and verifies a backup.
    ///
    /// # Errors
    /// The file is not a backup, is truncated or corrupt, or was written by a later release.
    pub fn read(bytes: &[u8]) -> Result<Self, BackupError> {
        if bytes.len() < MAGIC.len() && !bytes.is_empty() && MAGIC.starts_with(bytes) {
            return Err(BackupError::Truncated { found: bytes.len() });
        }
        let record = bytes.strip_prefix(MAGIC).ok_or(BackupError::NotABackup)?;
        let head: BackupRecord = decode_record(RecordKind::Backup, record)
            .map_err(|error| BackupError::from_envelope(RecordKind::Backup, &error, bytes.len()))?;
        let catalog: Catalog =
            decode_record(RecordKind::Snapshot, &head.catalog).map_err(|error| {
                BackupError::from_envelope(RecordKind::Snapshot, &error, bytes.len())
            })?;
        let same = catalog.revision() == head.revision
            && catalog.cluster().is_some_and(|cluster| cluster.facts.name == head.cluster);
        if !same {
            return Err(BackupError::Damaged {
                cause: "its catalog does not match its header".to_owned(),
            });
        }
        Ok(Self {
            created_at: head.created_at,
            cluster: head.cluster,
            id: head.id,
            trust_domain: head.trust_domain,
            revision: head.revision,
            release: head.release,
            catalog,
        })
    }
}

/// Creates a database in `config`'s directory that holds `catalog`, with this node as the only
/// voter. `catalog` is the backup's or is derived from it, and must list the node as a gateway for
/// clients to find it. Blocks.
///
/// Returns the starting revision: [`REVISION_GAP`] for each second from the Unix epoch to `now`,
/// and at least that gap after the backup's. So it is newer than any revision of the lost cluster,
/// or of an earlier restore from any backup.
///
/// # Errors
/// A database already exists, the settings are invalid, or the disk fails. No usable database is
/// left behind.
#[allow(
    clippy::needless_pass_by_value,
    reason = "consumes the backup so that it is not restored twice"
)]
pub fn restore(
    config: &StoreConfig,
    backup: RegistryBackup,
    mut catalog: Catalog,
    now: u64,
) -> Result<Revision, StoreError> {
    config.raft_config()?;
    let newest = backup.revision.0.max(catalog.revision().0);
    let at = Revision(newest.saturating_add(REVISION_GAP).max(now.saturating_mul(REVISION_GAP)));
    catalog.rebase(at);
    catalog.record_restore(backup.revision, backup.created_at, now);
    disk::create(&config.dir, config.node, |transaction, disk| {
        write_restored_state(transaction, config.node, disk, &catalog)
    })?;
    Ok(at)
}

/// Writes the state of a sole voter that took a snapshot at the catalog's revision.
fn write_restored_state(
    transaction: &WriteTransaction,
    node: NodeId,
    disk: DiskId,
    catalog: &Catalog,
) -> Result<(), DatabaseError> {
    let last = EntryId { term: 1, node: node.0, index: catalog.revision().0 };
    let voters = vec![BTreeSet::from([node.0])];
    let all = BTreeMap::from([(node.0, RaftMember { disk: Some(disk) })]);
    let head = SnapshotHeader {
        last: Some(last),
        members_at: Some(last),
        members: StoredMembers { voters, all },
        name: format!("restored-{}", last.index),
    };
    put(transaction, RecordKind::Vote, &StoredVote { term: 1, node: node.0, committed: false })?;
    put(transaction, RecordKind::Purged, &last)?;
    put(transaction, RecordKind::SnapshotMeta, &head)?;
    put(transaction, RecordKind::Snapshot, catalog)
}
