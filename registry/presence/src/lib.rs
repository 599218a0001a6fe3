//! Liveness: which workloads of a cluster are alive, at which gateways, serving what, how healthy.
//!
//! Soft state, kept by the cluster's gateways among themselves. Each gateway owns a table with one
//! [`WorkloadRow`] for every sidecar attached to it and sends changes of that table straight to its
//! siblings, with digests that repair what was lost. The tables of all gateways, merged, are the
//! view that is served: a workload is there while any gateway vouches for it.
//!
//! This crate owns leases, tables, their replication and the merged view. It owns no I/O, no clock
//! and no encoding: a driver feeds [`PresenceTracker`] with inputs (`handle_*`, with the time as
//! argument) and carries out its outputs (`poll_*`). Intent (which services exist, who may serve
//! them) is the catalog's.

mod config;
mod counters;
mod digest;
mod event;
mod interner;
mod lease;
mod local_table;
mod message;
mod outbox;
mod presence;
mod replica;
mod row;
mod sibling;
mod view;

pub use config::PresenceConfig;
pub use counters::PresenceCounters;
pub use digest::TableDigest;
pub use event::PresenceEvent;
pub use message::{Incarnation, PresenceMessage, PresenceMessageError, RowChange};
pub use presence::PresenceTracker;
pub use row::{RowError, WorkloadRow, WorkloadService};
pub use sibling::SiblingPresenceStatus;
pub use view::WorkloadPresence;
