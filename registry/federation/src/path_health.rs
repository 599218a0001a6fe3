//! Detects which directions work between the gateways of two linked clusters.
//!
//! Both gateways of a pair send heartbeats that report when they last received one, so each learns
//! about both directions. [`PairHealth`] measures round-trip time and loss. When one direction
//! fails, the gateway that receives nothing cannot learn from the pair whether its own packets
//! still arrive. Gateways therefore relay a [`DirectionReport`] for each direction over all their
//! connections. [`LinkHealth`] derives a [`PairConnectivity`] on which both ends agree: the gateway
//! that receives nothing decides, and the other adopts its result.
//!
//! This module sends nothing and does not affect traffic; the forwarder selects paths.

mod link;
mod loss_window;
mod pair;

pub use link::{LinkHealth, OutgoingReports};
pub use pair::PairHealth;

use causeway_model::{ClusterId, NodeId};
use std::time::Duration;

/// How often heartbeats are sent to each peer gateway, and reports on each connection.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// A direction is lost when nothing has arrived for this long.
pub const LOSS_TIMEOUT: Duration = Duration::from_secs(2);

/// A gateway of either cluster. Node IDs are unique only within a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GatewayId {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its node ID.
    pub node: NodeId,
}

/// The status of one direction, as reported by its receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReceiveStatus {
    /// Heartbeats are arriving.
    Receiving,
    /// Nothing arrives, and the reverse direction's status is not known yet.
    #[default]
    Undecided,
    /// Nothing arrives, but the reverse direction works.
    OneWay,
    /// Nothing arrives, and there is no sign that the reverse direction works.
    Silent,
}

impl From<ReceiveStatus> for u8 {
    fn from(status: ReceiveStatus) -> Self {
        match status {
            ReceiveStatus::Receiving => 0,
            ReceiveStatus::Undecided => 1,
            ReceiveStatus::OneWay => 2,
            ReceiveStatus::Silent => 3,
        }
    }
}

impl From<u8> for ReceiveStatus {
    /// Unknown values from later releases map to `Undecided`.
    fn from(byte: u8) -> Self {
        match byte {
            0 => Self::Receiving,
            2 => Self::OneWay,
            3 => Self::Silent,
            _ => Self::Undecided,
        }
    }
}

/// Sent to the other gateway of a pair every [`HEARTBEAT_INTERVAL`], and immediately when `status`
/// changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PairHeartbeat {
    /// Sequence number within the pair, starting at 1.
    pub seq: u64,
    /// The sender's clock, in milliseconds since the Unix epoch. Orders its reports.
    pub unix_ms: u64,
    /// The highest sequence number the sender has received; 0 before the first.
    pub last_received_seq: u64,
    /// The number of heartbeats the sender has received.
    pub received: u64,
    /// Milliseconds since the highest one arrived, or since the connection opened if that is later.
    pub received_ago_ms: u32,
    /// The sender's status for the incoming direction.
    pub status: ReceiveStatus,
}

/// The report of `to` on the direction from `from`, as relayed between gateways.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirectionReport {
    /// The sender in this direction.
    pub from: GatewayId,
    /// The receiver, which is the report's author.
    pub to: GatewayId,
    /// The author's clock at the time of the report, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// Milliseconds since the last heartbeat arrived.
    pub received_ago_ms: u32,
    /// The report's age in milliseconds.
    pub reported_ago_ms: u32,
    /// The receiver's status for this direction.
    pub status: ReceiveStatus,
}

/// Connectivity between two gateways. Both reach the same result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PairConnectivity {
    /// Both directions work.
    Up,
    /// Packets from `from` do not reach `to`. The reverse direction works, or did when this was
    /// detected.
    OneWay {
        /// The gateway whose packets are lost.
        from: GatewayId,
        /// The gateway that receives nothing.
        to: GatewayId,
    },
    /// Nothing arrives in either direction, or no gateway is left to report otherwise.
    Silent,
}

impl PairConnectivity {
    /// The stable code for logs and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::OneWay { .. } => "one-way-loss",
            Self::Silent => "silent",
        }
    }
}
