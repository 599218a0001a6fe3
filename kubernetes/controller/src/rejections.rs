//! Collects the objects that this controller has rejected, for its gateway and for events.

use crate::events::EventRecorder;
use crate::object_key::ObjectKey;
use causeway_api::{MAX_REJECTED_EXAMPLES, MAX_REJECTED_NAMESPACES, RejectedObjects};
use k8s_openapi::api::core::v1::ObjectReference;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// Maximum number of events for one change. `causeway diagnose` has the total.
const MAX_EVENTS: usize = 16;

/// The task that has rejected an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RejectionSource {
    Documents,
    Ingresses,
    /// Its objects have no status of ours.
    Inventory,
}

/// An object that has no effect, and why.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RejectedObject {
    pub(crate) kind: &'static str,
    pub(crate) key: ObjectKey,
    pub(crate) message: String,
}

type RejectionsBySource = BTreeMap<RejectionSource, BTreeSet<RejectedObject>>;

/// The current rejections. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct RejectionLog(watch::Sender<RejectionsBySource>);

impl RejectionLog {
    /// Replaces the rejections of `source`.
    pub(crate) fn set(&self, source: RejectionSource, objects: BTreeSet<RejectedObject>) {
        self.0.send_if_modified(|all| {
            let known = all.entry(source).or_default();
            std::mem::replace(known, objects) != *known
        });
    }

    pub(crate) fn changes(&self) -> watch::Receiver<RejectionsBySource> {
        self.0.subscribe()
    }

    /// The number of rejections in each namespace, with examples.
    pub(crate) fn summary(&self) -> BTreeMap<String, RejectedObjects> {
        let mut summary: BTreeMap<String, RejectedObjects> = BTreeMap::new();
        for RejectedObject { kind, key, message } in self.0.borrow().values().flatten() {
            if summary.len() == MAX_REJECTED_NAMESPACES && !summary.contains_key(&*key.namespace) {
                continue;
            }
            let objects = summary.entry(key.namespace.to_string()).or_default();
            objects.count += 1;
            if objects.examples.len() < MAX_REJECTED_EXAMPLES {
                objects.examples.push(format!("{kind} {}: {message:.300}", key.name));
            }
        }
        summary
    }

    /// Records an event for each new rejection of the inventory. Only the leader runs this.
    pub(crate) async fn record_events(&self, events: &EventRecorder) {
        let mut changes = self.changes();
        let mut known = BTreeSet::new();
        loop {
            let current = changes.borrow_and_update().get(&RejectionSource::Inventory).cloned();
            let current = current.unwrap_or_default();
            for object in current.difference(&known).take(MAX_EVENTS) {
                let reference = ObjectReference {
                    kind: Some(object.kind.to_owned()),
                    name: Some(object.key.name.to_string()),
                    namespace: Some(object.key.namespace.to_string()),
                    ..ObjectReference::default()
                };
                events.warn(reference, "Rejected", &object.message);
            }
            known = current;
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}
