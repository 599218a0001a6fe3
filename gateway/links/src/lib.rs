//! Links between clusters (`causeway-link/1`).
//!
//! `pairing` creates a link from a token, `serve` accepts connections, `dial` keeps enough of them
//! open, and `session` runs both sides of a connection. `health` monitors each direction, and
//! `transit` tracks routes through other clusters. The federation crate decides what to send and
//! accept, the gateway state stores it, and TLS decides who may connect.

mod bench;
mod denials;
mod dial;
mod error;
pub mod federation;
#[cfg(test)]
#[allow(dead_code, reason = "each crate uses a part of it")]
#[path = "../../state/src/tests/fixture.rs"]
mod fixture;
mod health;
mod introduction;
mod pairing;
mod queries;
mod serve;
mod session;
mod status;
mod timeouts;
mod transit;

pub use bench::{LinkThroughput, MAX_BENCH, bench};
pub use error::LinkError;
pub use health::handle_sibling_reports;
pub use pairing::{accept, invite};
pub use serve::serve;
pub use status::{LinkCollector, link_state};
pub use transit::{directly_reached, handle_sibling_reach, reachable_clusters, via};

use causeway_gateway_state::GatewayState;

/// Placeholder TLS server name. It is neither sent nor checked, because identities are SPIFFE IDs.
const SERVER_NAME: &str = "causeway";

/// Starts the dialer, health monitoring, transit routing and the federation's tasks.
pub fn start(state: &GatewayState) {
    dial::start(state);
    federation::start(state);
    health::start(state);
    transit::start(state);
}
