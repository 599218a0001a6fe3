//! Load balancing: selects the endpoint for each connection.
//!
//! Tracks latency, load and failures per endpoint, splits load between locality tiers, and ejects
//! failing endpoints. Pure: time and randomness are arguments. The caller defines endpoints and
//! manages connections.
//!
//! Each service has one [`Balancer`]. [`Balancer::choose`] groups the candidates by
//! [`LocalityTier`]: same zone, same region, remote by RTT, and stale links. The nearest tier gets
//! all load while enough of it is available. Excess load spills over to the next tier immediately
//! and returns gradually ([`Spillover`]).
//!
//! Within a tier, two candidates are drawn by weight and the better one wins. Costs within a factor
//! of two, or within noise, are equal; the candidate with fewer connections for its weight then
//! wins.
//!
//! If the winner queues, sheds or fails calls, its expected cost is compared with that of all other
//! endpoints in all tiers, and the call may move ([`OverflowCause`]). The costs come from the
//! [`LoadReport`]s that each server's [`LoadEstimator`] sends with its responses. If a server
//! loses calls to overload anyway, it reports a share of calls to spread over all tiers.
//!
//! A broken endpoint is ejected ([`EndpointFault`]) and must pass a trial connection to regain its
//! share. Endpoints are not blamed for an unreachable cluster: [`SuspectClusters`] tracks those, so
//! that connections go to another cluster.

mod balancer;
mod endpoint;
mod endpoint_load;
mod failure_rate;
mod latency;
mod load_estimator;
mod load_report;
mod outlier_detection;
mod pace;
mod power_of_two;
mod settings;
mod spillover;
mod split;
mod suspect_clusters;
mod tier;
mod traffic_class;

pub use balancer::{
    Balancer, BalancerChoice, CallAttributes, EndpointCandidate, OperationKey, OverflowCause,
};
pub use load_estimator::{CallOutcome, LoadEstimator, WaitingCall};
pub use load_report::LoadReport;
pub use outlier_detection::{Ejection, EndpointFault};
pub use settings::BalancerSettings;
pub use spillover::{Spillover, TierLoad};
pub use split::split;
pub use suspect_clusters::SuspectClusters;
pub use tier::{LocalityTier, UNKNOWN_PATH, path_class};
pub use traffic_class::{TrafficClass, TrafficVolume};
