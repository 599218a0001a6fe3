//! The record of a request or connection, and its views: metrics, reports and taps.
//!
//! The data path passes each [`TrafficRecord`] to a [`TrafficSink`], which updates plain counters
//! in bounded tables under one lock. Labels are only built when Prometheus scrapes. The control
//! client takes a report from the same sink every second.

mod exposition;
mod failure;
mod histogram;
mod naming;
mod open;
mod pairs;
mod record;
mod rows;
mod sink;
mod status;
mod tables;
mod taps;
#[cfg(test)]
mod tests;
mod transfers;

pub use failure::FailureReason;
pub use naming::MetricsNaming;
pub use open::OpenTraffic;
pub use record::{TrafficKind, TrafficParties, TrafficRecord};
pub use sink::TrafficSink;
pub use tables::{ClusterNameLookup, ObservingWorkload};
