//! Limits on what is imported from a peer.

use causeway_model::{ClusterFacts, StalePolicy};
use causeway_wire::link::DEFAULT_MAX_IMPORTS;
use std::time::Duration;

/// Maximum number of gateways per peer whose exports are stored.
pub const MAX_PEER_NODES: usize = 16;

/// Import limits and policy for one peer cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportRules {
    /// The peer's facts, as recorded when the link was established.
    pub peer: ClusterFacts,
    /// Maximum number of offers, including refused ones. The lowest handles are kept, so all
    /// gateways keep the same offers regardless of arrival order.
    pub max_imports: usize,
    /// Maximum packed size of the offers per peer gateway, in bytes.
    pub max_bytes: usize,
    /// How to treat the imports while the peer is unresponsive.
    pub stale: StalePolicy,
    /// How long the imports of an unresponsive peer are kept.
    pub withdraw_after: Duration,
}

impl ImportRules {
    /// The defaults: 10,000 offers, 32 MiB and 64 endpoints per service. Stale imports are served
    /// last, for 24 hours.
    pub fn new(peer: ClusterFacts) -> Self {
        Self {
            peer,
            max_imports: DEFAULT_MAX_IMPORTS,
            max_bytes: 32 << 20,
            stale: StalePolicy::ServeLast,
            withdraw_after: Duration::from_secs(24 * 3600),
        }
    }
}
