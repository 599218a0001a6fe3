//! Shares the endpoints of a large service among the views that are built after one change.

use super::EndpointAttributes;
use causeway_model::{Locality, PortSet, Revision, ServiceName};
use causeway_presence::WorkloadRow;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

const MAX_ENTRIES: usize = 64;

/// The ports of a service, and the endpoints from which each sidecar gets its subset.
pub(super) struct ServiceCandidates {
    pub(super) ports: PortSet,
    pub(super) endpoints: Vec<(EndpointAttributes, Arc<WorkloadRow>)>,
}

/// The state that candidates are derived from.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SourceVersions {
    pub(super) catalog: Revision,
    pub(super) presence: u64,
    pub(super) platform: Option<u64>,
}

/// What sidecars with the same candidates have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CandidateKey {
    pub(super) service: ServiceName,
    pub(super) locality: Locality,
    pub(super) ignores_zones: bool,
}

/// The candidates that were built since the last change.
#[derive(Default)]
pub(in crate::state) struct CandidateCache(
    Mutex<(SourceVersions, BTreeMap<CandidateKey, Arc<ServiceCandidates>>)>,
);

impl CandidateCache {
    pub(super) fn get_or_build(
        &self,
        current: SourceVersions,
        key: CandidateKey,
        build: impl FnOnce() -> Arc<ServiceCandidates>,
    ) -> Arc<ServiceCandidates> {
        let (versions, entries) = &mut *self.0.lock();
        if std::mem::replace(versions, current) != current || entries.len() >= MAX_ENTRIES {
            entries.clear();
        }
        entries.entry(key).or_insert_with(build).clone()
    }
}
