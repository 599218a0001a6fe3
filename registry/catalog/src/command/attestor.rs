//! Workload admission.

use causeway_model::{Label, ServiceName, SpiffeId};
use serde::{Deserialize, Serialize};

/// Admits an attested workload whose evidence the proposer has verified. Creates missing services
/// and allows the identity to serve them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmitWorkload {
    /// The attestor.
    pub attestor: Label,
    /// The workload's identity, in the cluster's own trust domain.
    pub identity: SpiffeId,
    /// The services it will serve, without duplicates.
    pub services: Vec<ServiceName>,
    /// When its evidence was issued, in seconds since the Unix epoch.
    pub issued_at: u64,
}
