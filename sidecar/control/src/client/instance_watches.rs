//! Watches that fire when a workload instance is gone.

use crate::metrics::ClientMetrics;
use causeway_model::{ClusterId, WorkloadId};
use causeway_wire::control::MAX_WATCHED;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

type InstanceKey = (ClusterId, WorkloadId);

/// All watched instances.
#[derive(Debug)]
pub(super) struct InstanceWatches {
    entries: Mutex<WatchEntries>,
    /// Incremented when the set of watched instances changes.
    version: watch::Sender<u64>,
    metrics: ClientMetrics,
}

#[derive(Debug, Default)]
struct WatchEntries {
    by_instance: BTreeMap<InstanceKey, WatchEntry>,
    last_id: u64,
}

#[derive(Debug)]
struct WatchEntry {
    gone: CancellationToken,
    users: usize,
    /// Distinguishes this entry from a later one for the same instance.
    id: u64,
}

impl InstanceWatches {
    pub(super) fn new(metrics: ClientMetrics) -> Self {
        Self { entries: Mutex::default(), version: watch::Sender::new(0), metrics }
    }

    fn notify_changed(&self, count: usize) {
        self.metrics.watched.set(i64::try_from(count).unwrap_or(i64::MAX));
        self.version.send_modify(|version| *version += 1);
    }

    /// Adds a watch on an instance.
    pub(super) fn watch(
        self: &Arc<Self>,
        cluster: ClusterId,
        workload: WorkloadId,
    ) -> InstanceWatchGuard {
        let instance = (cluster, workload);
        let mut entries = self.entries.lock();
        if !entries.by_instance.contains_key(&instance) && entries.by_instance.len() >= MAX_WATCHED
        {
            self.metrics.watches_refused.inc();
            return InstanceWatchGuard { instance, gone: CancellationToken::new(), hold: None };
        }
        entries.last_id += 1;
        let id = entries.last_id;
        let entry = entries.by_instance.entry(instance).or_insert_with(|| WatchEntry {
            gone: CancellationToken::new(),
            users: 0,
            id,
        });
        entry.users += 1;
        let gone = entry.gone.clone();
        let id = entry.id;
        let first = entry.users == 1;
        let count = entries.by_instance.len();
        drop(entries);
        if first {
            self.notify_changed(count);
        }
        InstanceWatchGuard { instance, gone, hold: Some((Arc::clone(self), id)) }
    }

    fn release(&self, instance: InstanceKey, id: u64) {
        let mut entries = self.entries.lock();
        let Some(entry) = entries.by_instance.get_mut(&instance).filter(|entry| entry.id == id)
        else {
            return;
        };
        entry.users = entry.users.saturating_sub(1);
        if entry.users == 0 {
            entries.by_instance.remove(&instance);
            let count = entries.by_instance.len();
            drop(entries);
            self.notify_changed(count);
        }
    }

    /// Fires the watches on `instances`. Returns how many of them were watched.
    pub(super) fn mark_gone(&self, instances: &[InstanceKey]) -> usize {
        let mut entries = self.entries.lock();
        let ended: Vec<WatchEntry> =
            instances.iter().filter_map(|instance| entries.by_instance.remove(instance)).collect();
        let count = entries.by_instance.len();
        drop(entries);
        for entry in &ended {
            entry.gone.cancel();
        }
        if !ended.is_empty() {
            self.notify_changed(count);
        }
        ended.len()
    }

    /// The watched instances.
    pub(super) fn instances(&self) -> Vec<InstanceKey> {
        self.entries.lock().by_instance.keys().copied().collect()
    }

    /// Changes whenever [`InstanceWatches::instances`] does.
    pub(super) fn version(&self) -> watch::Receiver<u64> {
        self.version.subscribe()
    }
}

/// A watch on an instance. Dropping it ends the watch.
#[derive(Debug)]
pub struct InstanceWatchGuard {
    instance: InstanceKey,
    gone: CancellationToken,
    hold: Option<(Arc<InstanceWatches>, u64)>,
}

impl InstanceWatchGuard {
    /// Resolves when a gateway reports that the instance is gone. Cancel safe.
    pub async fn gone(&self) {
        self.gone.cancelled().await;
    }

    /// Whether a gateway has reported that the instance is gone.
    pub fn is_gone(&self) -> bool {
        self.gone.is_cancelled()
    }
}

impl Drop for InstanceWatchGuard {
    fn drop(&mut self) {
        if let Some((watches, id)) = &self.hold {
            watches.release(self.instance, *id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn watches() -> (Arc<InstanceWatches>, ClientMetrics) {
        let metrics = ClientMetrics::default();
        (Arc::new(InstanceWatches::new(metrics.clone())), metrics)
    }

    fn instance(n: u64) -> InstanceKey {
        (ClusterId::new(7).unwrap(), WorkloadId(n))
    }

    fn watch(watches: &Arc<InstanceWatches>, n: u64) -> InstanceWatchGuard {
        watches.watch(instance(n).0, instance(n).1)
    }

    #[tokio::test]
    async fn a_watcher_is_notified_once_by_any_gateway() {
        let (watches, metrics) = watches();
        let first = watch(&watches, 1);
        let second = watch(&watches, 1);
        let other = watch(&watches, 2);
        assert_eq!(watches.instances(), [instance(1), instance(2)]);
        assert_eq!(watches.mark_gone(&[instance(1), instance(3)]), 1);
        first.gone().await;
        assert!(second.is_gone() && !other.is_gone());
        assert_eq!(watches.mark_gone(&[instance(1)]), 0, "the second gateway says it too");
        assert_eq!((watches.instances(), metrics.watched.get()), (vec![instance(2)], 1));
    }

    #[test]
    fn an_old_guard_does_not_end_a_new_watch() {
        let (watches, _) = watches();
        let old = watch(&watches, 1);
        watches.mark_gone(&[instance(1)]);
        let new = watch(&watches, 1);
        drop(old);
        assert_eq!(watches.instances(), [instance(1)]);
        assert!(!new.is_gone());
        drop(new);
        assert!(watches.instances().is_empty());
    }

    #[test]
    fn only_the_first_and_the_last_user_change_what_is_watched() {
        let (watches, _) = watches();
        let mut version = watches.version();
        let first = watch(&watches, 1);
        assert!(version.has_changed().unwrap());
        version.mark_unchanged();
        let second = watch(&watches, 1);
        drop(first);
        assert!(!version.has_changed().unwrap());
        drop(second);
        assert!(version.has_changed().unwrap());
    }

    #[test]
    fn watches_are_bounded() {
        let (watches, metrics) = watches();
        let most = u64::try_from(MAX_WATCHED).unwrap();
        let held: Vec<InstanceWatchGuard> = (0..most).map(|n| watch(&watches, n)).collect();
        let beyond = watch(&watches, most);
        assert_eq!((watches.instances().len(), metrics.watches_refused.get()), (MAX_WATCHED, 1));
        drop((beyond, held));
        assert!(watches.instances().is_empty());
    }
}
