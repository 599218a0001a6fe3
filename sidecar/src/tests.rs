//! Two sidecars and what lies between them, on loopback: real QUIC, with a forwarder in place of
//! gateways.

mod access;
mod balance;
mod believed;
mod clients;
mod deadlines;
mod doubt;
mod early;
mod endings;
mod http1;
mod http2;
mod kept;
mod limits;
mod mesh;
mod requests;
mod room;
mod routes;
mod speech;
#[path = "../../proto/identity/jwks/src/tests/tokens.rs"]
pub(crate) mod tokens;
mod traffic;
mod trust;
mod udp;
