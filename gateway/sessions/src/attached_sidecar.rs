//! What a gateway knows about the sidecar of a session.

use causeway_model::{SpiffeId, WorkloadId};

/// The sidecar at the other end of a session.
pub(crate) struct AttachedSidecar {
    pub(crate) identity: SpiffeId,
    pub(crate) workload: WorkloadId,
    pub(crate) release: String,
    /// Its control protocol version. Older releases cannot enforce every access policy or parse
    /// routes with per-client rate limits.
    pub(crate) protocol: u16,
    /// SHA-256 of its SVID keys, newest first: the one it attached with and those issued in this
    /// session. At most [`causeway_presence::WorkloadRow::MAX_OLDER_KEYS`]
    /// plus one.
    pub(crate) svid_keys: Vec<[u8; 32]>,
}
