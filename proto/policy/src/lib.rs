//! Compiles and evaluates exports, access policies and routes. No I/O.
//!
//! [`InboundPolicy`] authorizes a caller's operation on a service, using [`AccessRules`] for the
//! access policies. [`DryRunCounter`] counts dry-run denials. [`route`] decides a request's
//! backend, timeouts and retries. Peer identities are verified before they get here, and time and
//! randomness are arguments. A policy is compiled once from a snapshot and evaluated many times.

mod access;
mod dry_run;
mod egress;
mod export_set;
mod inbound;
pub mod route;

pub use access::{
    AccessDecision, AccessOutcome, AccessRequest, AccessRules, ApplicableCheck, Caller, Claims,
    ClustersByDomain, Operation, PendingHeaders, RuleRef, flatten_claims,
};
pub use dry_run::DryRunCounter;
pub use egress::{EgressRules, EgressVerdict, OutsideDestination, SearchList};
pub use export_set::ExportSet;
pub use inbound::{
    ClosedExits, InboundDecision, InboundPolicy, PortBinding, PortBindings, PortScope, RefuseReason,
};
