//! Which endpoint gets a connection.
//!
//! Owns the choice: how good each endpoint of a service is (latency, load, failures), which tier of
//! localities gets which share of the load, and whom to leave alone for how long. Time and
//! randomness are arguments, and nothing here does I/O. What an endpoint is, whether it is
//! connected, and what happens on the way to it are the caller's.
//!
//! A [`Balancer`] is of one service. [`Balancer::choose`] takes all candidates and does this:
//!
//! 1. candidates of one [`LocalityTier`] belong together: the same zone, the same region, elsewhere
//!    by round-trip time, silent links;
//! 2. the nearest tier gets all the load while enough of it is available. What it cannot take
//!    spills over to the next at once, and comes back gradually ([`Spillover`]);
//! 3. in the tier, of two candidates drawn by weight the better one is taken. Costs that differ by
//!    less than a factor of two, or by less than noise, are equal: then it is the one that had
//!    fewer connections for its weight.
//!
//! An endpoint that fails is ejected ([`EndpointFault`]), and then tried with one connection before
//! it gets its share again. A cluster that is silent is no endpoint's fault: [`SuspectClusters`]
//! keeps those, so that connections go to another cluster meanwhile.

mod balancer;
mod endpoint;
mod latency;
mod outlier_detection;
mod power_of_two;
mod settings;
mod spillover;
mod split;
mod suspect_clusters;
mod tier;
mod traffic_class;

pub use balancer::{Balancer, BalancerChoice, EndpointCandidate};
pub use outlier_detection::{Ejection, EndpointFault};
pub use settings::BalancerSettings;
pub use spillover::{Spillover, TierLoad};
pub use split::split;
pub use suspect_clusters::SuspectClusters;
pub use tier::{LocalityTier, UNKNOWN_PATH, path_class};
pub use traffic_class::{TrafficClass, TrafficVolume};
