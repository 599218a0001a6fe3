//! What may reach what, and which way: exports, authorization and routes, compiled and decided.
//! Pure.
//!
//! This crate owns the decision "may this caller do that on this service" ([`InboundPolicy`]), of
//! which access policies ([`AccessRules`]) are a part, counts what a dry run of them would have
//! refused ([`DryRunCounter`]), and says in [`route`] where a request goes, how long it may take
//! and what is tried again. It owns no certificate check (the peer's identity is already proved
//! when it is asked), no I/O, no clock and no randomness: a policy is compiled once from a snapshot
//! and asked many times.

mod access;
mod dry_run;
mod export_set;
mod inbound;
pub mod route;

pub use access::{
    AccessDecision, AccessOutcome, AccessRequest, AccessRules, Caller, Claims, ClustersByDomain, Operation,
    RuleRef, flatten_claims,
};
pub use dry_run::DryRunCounter;
pub use export_set::ExportSet;
pub use inbound::{InboundDecision, InboundPolicy, RefuseReason};
