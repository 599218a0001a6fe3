//! The gateway: startup, the control server, and what connects its parts.
//!
//! A gateway forwards packets that it cannot decrypt (`causeway-forwarder`) and keeps a replica of
//! its cluster's registry. It serves sidecars (`causeway-gateway-sessions`) and operators
//! (`causeway-gateway-admin`), and connects to the other gateways of its cluster (`cluster_peers`)
//! and of linked clusters (`causeway-gateway-links`). All of these share one state
//! (`causeway-gateway-state`). `lifecycle` starts them, and `server` passes them their connections.

mod cluster_peers;
mod error;
mod inspect;
mod lifecycle;
mod membership;
mod operator_access;
mod server;
mod svid_renewal;
mod tcp_listeners;
mod wait_file;

pub use causeway_gateway_state::config::{self, GatewayConfig};
pub use causeway_gateway_state::restore;
pub use error::GatewayError;
pub use inspect::inspect;
pub use lifecycle::{Gateway, run};

#[cfg(test)]
#[allow(dead_code, reason = "each crate uses a part of it")]
#[path = "../state/src/tests/fixture.rs"]
mod fixture;
