//! Attestor and workload admission commands.

use causeway_model::{Attestor, Label, ServiceName, SpiffeId};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Creates or replaces an attestor. Workloads that already joined are unaffected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAttestor {
    /// The attestor's name.
    pub name: Label,
    /// The attestor.
    pub attestor: Arc<Attestor>,
}

/// Removes an attestor. Workloads that already joined are unaffected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveAttestor {
    /// The attestor's name.
    pub name: Label,
}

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
