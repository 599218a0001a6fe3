//! Connection ID generators for overlay and bootstrap endpoints.

use crate::overlay::Overlay;
use causeway_wire::cid::CID_LEN;
use quinn::{ConnectionId, ConnectionIdGenerator};
use quinn_proto::InvalidCid;
use std::time::Duration;

/// How long a connection uses one ID. Far above the idle timeout, because rotating IDs is traffic
/// and would keep idle connections alive. Finite, because an epoch's key can be retired only when
/// no connection uses it.
const CID_LIFETIME: Duration = Duration::from_secs(3600);

/// Generates WORKLOAD ids with the overlay's newest key.
pub(super) struct WorkloadCids {
    overlay: Overlay,
}

impl WorkloadCids {
    pub(super) fn new(overlay: Overlay) -> Self {
        Self { overlay }
    }
}

impl ConnectionIdGenerator for WorkloadCids {
    /// Connections start only once there is a key, and keys are never removed. The random fallback
    /// is unroutable.
    fn generate_cid(&mut self) -> ConnectionId {
        match self.overlay.mint() {
            Some(cid) => ConnectionId::new(&cid.0),
            None => ConnectionId::new(&rand::random::<[u8; CID_LEN]>()),
        }
    }

    /// Rejects all unknown IDs to suppress stateless resets, which have random bytes where gateways
    /// read the destination.
    fn validate(&self, _: &ConnectionId) -> Result<(), InvalidCid> {
        Err(InvalidCid)
    }

    fn cid_len(&self) -> usize {
        CID_LEN
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        Some(CID_LIFETIME)
    }
}

/// Generates random IDs of the mesh's length, for endpoints whose packets are not forwarded.
pub(super) struct RandomCids;

impl ConnectionIdGenerator for RandomCids {
    fn generate_cid(&mut self) -> ConnectionId {
        ConnectionId::new(&rand::random::<[u8; CID_LEN]>())
    }

    /// Suppresses stateless resets like [`WorkloadCids`]: forwarders cannot distinguish them from
    /// packets to forward.
    fn validate(&self, _: &ConnectionId) -> Result<(), InvalidCid> {
        Err(InvalidCid)
    }

    fn cid_len(&self) -> usize {
        CID_LEN
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
