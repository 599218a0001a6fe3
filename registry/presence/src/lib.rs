//! Presence: which workloads of a cluster are alive, where they are attached, what they serve and
//! how healthy they are.
//!
//! This is soft state shared between the cluster's gateways. Each gateway owns a table with one
//! [`WorkloadRow`] per attached sidecar and sends changes directly to its siblings; digests detect
//! lost updates. The merged view of all tables contains a workload while any gateway reports it.
//!
//! This crate owns leases, tables, replication and the merged view. It has no I/O, clock or
//! encoding: the caller feeds [`PresenceTracker`] with inputs (`handle_*`, with the current time)
//! and acts on its outputs (`poll_*`). Desired state, such as which services exist and who may
//! serve them, belongs to the catalog.

mod config;
mod counters;
mod digest;
mod interner;
mod lease;
mod message;
mod presence;
mod row;
mod view;

pub use config::PresenceConfig;
pub use counters::PresenceCounters;
pub use digest::TableDigest;
pub use message::{Incarnation, PresenceMessage, PresenceMessageError, RowChange};
pub use presence::{PresenceTracker, SiblingPresenceStatus};
pub use row::{RowError, WorkloadRow, WorkloadService};
pub use view::{PresenceEvent, WorkloadPresence};
