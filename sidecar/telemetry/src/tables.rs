//! Everything that a record updates, under one lock.

use crate::groups::GroupTable;
use crate::pairs::PairTable;
use crate::rows::RowTable;
use crate::taps::TapBuffer;
use crate::transfers::TransferTable;
use crate::wire_transfers::WireTransferTable;
use causeway_model::{ClusterName, Locality, SpiffeId, TrustDomain};
use causeway_wire::data::WorkloadDescription;
use causeway_wire::telemetry::outside::{OutsideCounts, OutsideHost};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Looks up the name of the cluster with a trust domain.
pub type ClusterNameLookup = Box<dyn Fn(&TrustDomain) -> Option<ClusterName> + Send + Sync>;

/// The workload that a sidecar belongs to.
pub struct ObservingWorkload {
    /// Its identity.
    pub identity: SpiffeId,
    /// Where it runs.
    pub locality: Locality,
    /// What it tells its peers about itself.
    pub description: WorkloadDescription,
    /// The names of its own and other clusters.
    pub cluster_name: ClusterNameLookup,
}

#[derive(Default)]
pub(crate) struct TrafficTables {
    /// Set once the sidecar has joined, which is before it carries traffic.
    pub(crate) local: Option<Arc<ObservingWorkload>>,
    pub(crate) pairs: PairTable,
    pub(crate) transfers: TransferTable,
    pub(crate) wire: WireTransferTable,
    pub(crate) rows: RowTable,
    pub(crate) groups: GroupTable,
    /// The number of requests that have been counted as waiting.
    pub(crate) waits: u64,
    pub(crate) taps: TapBuffer,
    /// Unreported connections that leave the mesh, and how many more there are.
    pub(crate) outside: (BTreeMap<OutsideHost, OutsideCounts>, u64),
    /// Requests and connections in reports that no gateway took.
    pub(crate) discarded: u64,
}

/// A shared handle to the tables.
#[derive(Clone, Default)]
pub(crate) struct SharedTables(Arc<Mutex<TrafficTables>>);

impl SharedTables {
    pub(crate) fn lock(&self) -> MutexGuard<'_, TrafficTables> {
        self.0.lock()
    }
}

impl std::fmt::Debug for SharedTables {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedTables").finish_non_exhaustive()
    }
}
