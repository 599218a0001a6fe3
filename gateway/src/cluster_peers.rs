//! Connections to the other gateways of this cluster (`causeway-raft/1`).
//!
//! Each gateway dials every other one. It sends its requests and presence on the connection it
//! dialed, and serves those it accepts. Each pair thus has two connections, and neither side waits
//! for the other to dial.

mod ack_timeout;
mod dial;
mod presence_body;
mod serve;

pub(crate) use dial::run_dialer;
pub(crate) use serve::{SiblingIdentity, serve, serve_join};
