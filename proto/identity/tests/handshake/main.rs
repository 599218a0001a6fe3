//! Real rustls handshakes in memory, for every TLS configuration.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod forged;
mod mesh;
mod pair;
mod web;
