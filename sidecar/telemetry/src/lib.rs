//! The record of a request or connection, and its views: metrics, reports and taps.
//!
//! The data path passes each [`TrafficRecord`] to a [`TrafficSink`], which updates plain counters
//! in bounded tables under one lock. Labels are only built when Prometheus scrapes. The control
//! client takes a report from the same sink every second.

mod callers;
mod exposition;
mod failure;
mod groups;
mod histogram;
mod naming;
mod open;
mod pair_slots;
mod pairs;
mod path_pattern;
mod record;
mod response_times;
mod rows;
mod sink;
mod status;
mod tables;
mod taps;
#[cfg(test)]
mod tests;
mod transfers;
mod waiting;
mod wire_transfers;

pub use causeway_wire::telemetry::FailureReason;
pub use failure::is_grpc_server_error;
pub use failure::is_shed_status;
pub use naming::{MetricsNaming, MetricsNamingError};
pub use open::{CallerTraffic, OpenTraffic};
pub use record::{MissingResponse, TrafficKind, TrafficParties, TrafficRecord};
pub use response_times::DEFAULT_PATIENCE;
pub use sink::TrafficSink;
pub use tables::{ClusterNameLookup, ObservingWorkload};
pub use waiting::WaitingGuard;
pub use wire_transfers::WireTransfer;
