//! The forwarder's configuration and its limits.

use super::source::SourceLimits;
use std::net::SocketAddr;

/// Maximum number of listen addresses per gateway.
pub const MAX_LISTENERS: usize = 4;
/// Maximum number of forwarder threads.
pub const MAX_THREADS: usize = 32;

/// Forwarder configuration.
#[derive(Clone, Debug)]
pub struct ForwarderConfig {
    /// Listen addresses; at most [`MAX_LISTENERS`].
    pub listen: Vec<SocketAddr>,
    /// Number of threads; 0 means one per core.
    pub threads: usize,
    /// Per-source rate limits.
    pub limits: SourceLimits,
}
