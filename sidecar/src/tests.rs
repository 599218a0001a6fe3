//! Tests with real sidecars on loopback: real QUIC, with a forwarder in place of gateways.

mod access;
mod balance;
mod broken_responses;
mod client_limits;
mod close_and_reset;
mod compression;
mod deadlines;
mod departed_senders;
mod descriptions;
mod external_auth;
mod first_requests;
mod gateway_loss;
mod http1;
mod http2;
mod http_keep_alive;
mod inbound_pipeline;
mod interim_responses;
mod limits;
mod long_paths;
mod mesh;
mod network_policies;
mod plaintext;
mod protocol_detection;
mod requests;
mod routes;
mod shared_ports;
mod stalled_readers;
mod suspect_connections;
#[path = "../../proto/identity/jwks/src/tests/tokens.rs"]
pub(crate) mod tokens;
mod traffic;
mod trust;
mod trust_changes;
mod udp;
mod workers;
