//! What the registry's leader has found out about each evacuation: which services move less than
//! the ramp, and what remains in the evacuated place.
//!
//! Like health, this follows measurements and stays out of the registry, so earlier releases can
//! still read that. The leader sends it to its siblings after each check, and each gateway keeps a
//! copy on disk.

mod description;
pub(crate) mod restriction;

use super::{ChangeFeed, ClusterReplica};
use causeway_api::{EvacuationProgress, ImpededService};
use causeway_catalog::{Catalog, EvacuationRecord};
use causeway_model::{ClusterName, EvacuatedShare, EvacuationScope, NodeId, Revision, ServiceName};
use causeway_runtime::files::{read_limited, write_private};
use causeway_wire::evacuation::{PeerLimits, ServiceLimits, SharedAssessment};
use parking_lot::Mutex;
use restriction::ServiceRestriction;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

const FILE: &str = "evacuations.json";
const MAX_FILE_BYTES: u64 = 32 << 20;
/// Older progress is not shown, because the leader has stopped measuring it.
const PROGRESS_TTL: Duration = Duration::from_secs(20);

/// The shed calls and the latency of a service before an evacuation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LoadBaseline {
    pub(crate) shed_per_mille: u16,
    pub(crate) p90_ms: u32,
}

/// The result of one check of an evacuation. Other releases read it, so new fields need defaults.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Assessment {
    pub(crate) scope: EvacuationScope,
    /// Distinguishes the evacuation from earlier ones of the same scope.
    pub(crate) started_at: u64,
    /// The generation of its settings.
    pub(crate) generation: Revision,
    /// Rises with each check, and starts from the clock.
    pub(crate) version: u64,
    /// Without the services that were fast and shed nothing.
    pub(crate) baselines: BTreeMap<ServiceName, LoadBaseline>,
    pub(crate) services: BTreeMap<ServiceName, ServiceRestriction>,
    pub(crate) progress: EvacuationProgress,
    /// `None` for the copy from the disk.
    #[serde(skip)]
    pub(crate) received: Option<Instant>,
}

impl Assessment {
    fn belongs_to(&self, record: &EvacuationRecord) -> bool {
        self.started_at == record.started_at && !record.is_over()
    }

    /// The restrictions under the settings of `record`. Repeating an evacuation retries the
    /// services that were rolled back.
    pub(crate) fn restrictions(
        &self,
        record: &EvacuationRecord,
    ) -> impl Iterator<Item = (&ServiceName, ServiceRestriction)> {
        self.services.keys().filter_map(move |name| Some((name, self.restriction(name, record)?)))
    }

    fn restriction(
        &self,
        service: &ServiceName,
        record: &EvacuationRecord,
    ) -> Option<ServiceRestriction> {
        let restriction = *self.services.get(service)?;
        let still_applies = self.generation >= record.generation
            || record.undone.is_some()
            || (restriction.is_held() && record.settings.max_error_increase.is_some());
        if still_applies {
            return Some(restriction);
        }
        restriction.retry(record.settings.ramp_seconds)
    }

    fn limit(&self, service: &ServiceName, record: &EvacuationRecord) -> Option<u8> {
        self.restriction(service, record).map(|restriction| restriction.limit)
    }

    /// The services whose stage or limit is not the same in `other`.
    fn differences(&self, other: Option<&Self>) -> Vec<ServiceName> {
        let differing = self.services.iter().filter(|(name, own)| {
            let theirs = other.and_then(|other| other.services.get(*name));
            theirs.is_none_or(|theirs| theirs.limit != own.limit || theirs.stage != own.stage)
        });
        differing.map(|(name, _)| name.clone()).collect()
    }
}

/// The latest assessment of each evacuation that this cluster has started.
pub struct EvacuationAssessments {
    replica: Arc<ClusterReplica>,
    changes: Arc<ChangeFeed>,
    latest: Mutex<BTreeMap<EvacuationScope, Arc<Assessment>>>,
    unsaved: Notify,
}

impl EvacuationAssessments {
    pub(super) fn new(replica: Arc<ClusterReplica>, changes: Arc<ChangeFeed>) -> Self {
        let saved = load(&replica.node.data_dir().join(FILE)).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read {FILE}; held services are measured again");
            Vec::new()
        });
        let latest = saved.into_iter().map(|saved| (saved.scope.clone(), Arc::new(saved)));
        Self { replica, changes, latest: Mutex::new(latest.collect()), unsaved: Notify::new() }
    }

    pub(crate) fn get(&self, record: &EvacuationRecord) -> Option<Arc<Assessment>> {
        let latest = self.latest.lock();
        latest.get(&record.settings.scope).filter(|known| known.belongs_to(record)).cloned()
    }

    /// Replaces an assessment, and updates the callers of the services that it changes.
    pub(crate) fn set(&self, mut new: Assessment) {
        new.received = Some(Instant::now());
        let new = Arc::new(new);
        let catalog = self.replica.catalog();
        let mut latest = self.latest.lock();
        latest.retain(|scope, _| catalog.evacuation(scope).is_some_and(|record| !record.is_over()));
        let before = latest.insert(new.scope.clone(), new.clone());
        drop(latest);
        let comparable = before.as_deref().filter(|before| before.generation == new.generation);
        let mut changed = new.differences(comparable);
        changed.extend(before.iter().flat_map(|before| before.differences(Some(&new))));
        changed.sort();
        changed.dedup();
        if comparable.is_none() || !changed.is_empty() {
            self.unsaved.notify_one();
        }
        if !changed.is_empty() {
            self.changes.notify_evacuated_services(changed);
        }
    }

    /// Stores the assessment that a sibling has sent, if that sibling leads the registry.
    pub fn receive(&self, from: NodeId, shared: &SharedAssessment) {
        if self.replica.registry.status().leader != Some(from) {
            return tracing::debug!(
                "ignoring an assessment of gateway {from}, which does not lead"
            );
        }
        match serde_json::from_str(&shared.json) {
            Ok(assessment) => self.set(assessment),
            Err(error) => tracing::debug!(%error, "cannot read an assessment of gateway {from}"),
        }
    }

    /// This registry's evacuations of `cluster`, as they apply to `service`.
    pub(crate) fn shares(
        &self,
        catalog: &Catalog,
        cluster: &ClusterName,
        service: &ServiceName,
    ) -> impl Iterator<Item = EvacuatedShare> {
        current(catalog, cluster).filter_map(move |record| {
            let zone = record.settings.scope.zone.clone();
            let limit = self.get(record).and_then(|known| known.limit(service, record));
            limited(EvacuatedShare { zone, percent: record.percent }, limit)
        })
    }

    /// The limits of the services that this cluster exports to `peer`.
    pub fn limits_for(&self, catalog: &Catalog, peer: &ClusterName) -> PeerLimits {
        let mut limits = PeerLimits::default();
        for record in current(catalog, &self.replica.node.cluster().name) {
            let Some(assessment) = self.get(record) else { continue };
            limits.version = limits.version.max(assessment.version);
            let mut services = Vec::new();
            for (name, restriction) in assessment.restrictions(record) {
                let export = catalog.export_of(name);
                if restriction.limit < 100
                    && export.is_some_and(|export| catalog.is_exported_to(export, peer))
                {
                    services.push((name.clone(), restriction.limit));
                }
            }
            if !services.is_empty() {
                let zone = record.settings.scope.zone.clone();
                limits.evacuations.push(ServiceLimits { zone, services });
            }
        }
        limits
    }

    /// A version above that of every assessment.
    pub(crate) fn next_version(&self) -> u64 {
        let highest = self.latest.lock().values().map(|known| known.version).max();
        highest.unwrap_or(0).saturating_add(1).max(causeway_runtime::clock::unix_now_ms())
    }

    /// The services whose moved calls have become worse. Empty once the evacuation is undone.
    pub fn impeded_services(&self, record: &EvacuationRecord) -> Vec<ImpededService> {
        let Some(assessment) = self.get(record) else { return Vec::new() };
        if record.undone.is_some() {
            return Vec::new();
        }
        let all = assessment.restrictions(record);
        all.map(|(name, restriction)| restriction.describe(name, record, &self.replica)).collect()
    }

    /// What remains in the evacuated place, if the leader has measured that recently.
    pub fn progress(&self, record: &EvacuationRecord) -> Option<EvacuationProgress> {
        let assessment = self.get(record)?;
        let is_current = assessment.generation == record.generation
            && assessment.received?.elapsed() < PROGRESS_TTL;
        is_current.then(|| assessment.progress.clone())
    }

    /// Writes the assessments to the disk after each change, until the future is dropped.
    pub(super) async fn keep_saved(&self) {
        loop {
            self.unsaved.notified().await;
            let all: Vec<_> = self.latest.lock().values().cloned().collect();
            let path = self.replica.node.data_dir().join(FILE);
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || save(&path, &all)).await {
                tracing::warn!(%error, "cannot write {FILE}; a restart may forget held services");
            }
        }
    }
}

fn current<'a>(
    catalog: &'a Catalog,
    cluster: &ClusterName,
) -> impl Iterator<Item = &'a EvacuationRecord> {
    catalog
        .evacuations()
        .filter(move |record| !record.is_over() && record.settings.scope.cluster == *cluster)
}

/// `share` for a service with `limit`; `None` if the service does not move at all.
pub(crate) fn limited(share: EvacuatedShare, limit: Option<u8>) -> Option<EvacuatedShare> {
    let limit = limit.unwrap_or(100);
    (limit > 0).then_some(EvacuatedShare { percent: share.percent.min(limit), ..share })
}

fn load(path: &Path) -> std::io::Result<Vec<Assessment>> {
    if !path.exists() {
        return Ok(Vec::new());
    }
    let json = read_limited(path, MAX_FILE_BYTES).map_err(std::io::Error::other)?;
    Ok(serde_json::from_slice(&json)?)
}

fn save(path: &Path, all: &[Arc<Assessment>]) -> std::io::Result<()> {
    let all: Vec<&Assessment> = all.iter().map(Arc::as_ref).collect();
    write_private(path, &serde_json::to_vec(&all)?).map_err(std::io::Error::other)
}
