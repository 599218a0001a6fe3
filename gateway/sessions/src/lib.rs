//! A gateway's control sessions with sidecars (`causeway-ctl/1`).
//!
//! `serve` accepts a connection. A sidecar without a certificate proves its identity
//! (`attestation`, `join_token`) and gets an SVID and a workload id (`issuance`). It then keeps a
//! `session`, in which it registers what it serves (`registration`) and receives updates about what
//! it uses.

mod address_feed;
mod attached_sidecar;
mod attestation;
mod issuance;
mod join_token;
mod rate_limits;
mod registration;
mod renewal_deadline;
mod serve;
mod session;
mod silence;
mod stream;

pub use join_token::{PresentedToken, redeem_token, verify_token_proof};
pub use renewal_deadline::RenewalDeadline;
pub use serve::serve;

#[cfg(test)]
#[allow(dead_code, reason = "each crate uses a part of it")]
#[path = "../../state/src/tests/fixture.rs"]
mod fixture;
#[cfg(test)]
mod tests;
