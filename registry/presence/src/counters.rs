//! Counters that the caller exports as metrics.

/// Monotonic counters since the gateway started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PresenceCounters {
    /// Messages rejected as malformed, oversized or not from a sibling.
    pub rejected_messages: u64,
    /// Messages from an older incarnation of a sibling.
    pub fenced_messages: u64,
    /// Sibling rows dropped because a row count limit was reached.
    pub refused_rows: u64,
    /// Sibling rows dropped as invalid.
    pub bad_rows: u64,
    /// Requests for a sibling's rows after a gap or digest mismatch.
    pub requests: u64,
    /// Expired leases of local workloads.
    pub expired_leases: u64,
    /// Process stalls that caused leases to be extended.
    pub stalls: u64,
}
