//! Detects which directions work between the gateways of two linked clusters.
//!
//! Both gateways of a pair send heartbeats that report when they last received one, so each learns
//! about both directions. [`PairHealth`] measures round-trip time and loss. When one direction
//! fails, the gateway that receives nothing cannot learn from the pair whether its own packets
//! still arrive. Gateways therefore relay a `PairReport` for each direction over all their
//! connections. [`LinkHealth`] derives a [`PairConnectivity`] on which both ends agree: the gateway
//! that receives nothing decides, and the other adopts its result.
//!
//! A link without traffic or faults is *idle*. The gateways of the cluster with the lower ID then
//! send fewer heartbeats, and the others only reply. The timeouts stay the same.
//!
//! This module sends nothing and does not affect traffic; the forwarder selects paths.

mod link;
mod loss_window;
mod pair;

pub use causeway_wire::link::GatewayId;
pub use link::{LinkHealth, OutgoingReports};
pub use pair::PairHealth;

use causeway_wire::link::Heartbeat;
use std::time::Duration;

/// How often heartbeats are sent to each peer gateway, and reports on each connection.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The same on an idle link.
pub const IDLE_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(1500);
/// A link stops being idle when nothing has arrived for this long.
const OVERDUE_AFTER: Duration = Duration::from_millis(1800);
/// A direction is lost when nothing has arrived for this long.
pub const LOSS_TIMEOUT: Duration = Duration::from_secs(2);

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
            0 | Heartbeat::IDLE => Self::Receiving,
            2 => Self::OneWay,
            3 => Self::Silent,
            _ => Self::Undecided,
        }
    }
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
