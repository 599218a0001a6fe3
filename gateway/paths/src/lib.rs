//! Measures the paths from a gateway to a linked cluster and selects the best. Pure: no I/O or
//! clock.
//!
//! Traffic normally spreads over the *default* paths. If one of them degrades, a *search* loads
//! other paths with padding, and a *diversion* moves the traffic to the first that passes this
//! *trial*. Another trial ends the diversion. Each gateway measures and decides only the direction
//! in which it sends. All rates are in bytes per second.

mod backoff;
mod candidates;
mod diversion;
mod meter;
mod probe_loss;
mod quality;
mod recent_maximum;
mod report;
mod search;
mod selector;
mod standing_queue;
mod trial;

pub use candidates::{LinkPathCandidate, LinkPathId, LinkPathRoute};
pub use meter::{PathMeter, SentCounts};
pub use quality::{PathFault, PathQuality};
pub use report::{CandidateReport, CandidateRole, PathChoiceReport};
pub use selector::{CONGESTED_PROBE_INTERVAL, PathPlan, PathSelector};
pub use standing_queue::StandingQueue;

#[cfg(test)]
mod tests;
