//! Links between clusters (`causeway-link/1`).
//!
//! `pairing` creates a link from a token, `serve` accepts connections, `dial` keeps enough of them
//! open, and `session` runs both sides of a connection. `health` monitors each direction, and
//! `transit` tracks routes through other clusters. The federation crate decides what to send and
//! accept, the gateway state stores it, and TLS decides who may connect.

mod dial;
mod error;
mod health;
mod introduction;
mod pairing;
mod serve;
mod session;
mod status;
mod transit;

pub(crate) use error::LinkError;
pub(crate) use health::{LinkMonitor, PairReportBus, PairStats, handle_sibling_reports};
pub(crate) use pairing::{accept, invite};
pub(crate) use serve::serve;
pub(crate) use status::{LinkCollector, link_state};
pub(crate) use transit::{TransitRouter, handle_sibling_reach, reachable_clusters, via};

use crate::state::GatewayState;
use std::time::Duration;

/// Timeout for connecting to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for the first frame of a connection.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for writing a frame. A peer that reads nothing for this long is disconnected.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for delivering the last frame of a connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Placeholder TLS server name. It is neither sent nor checked, because identities are SPIFFE IDs.
const SERVER_NAME: &str = "causeway";

/// Starts the dialer, health monitoring and transit routing.
pub(crate) fn start(state: &GatewayState) {
    dial::start(state);
    health::start(state);
    transit::start(state);
}
