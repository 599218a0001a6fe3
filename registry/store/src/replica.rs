//! Publishes the local catalog and its recent events to the rest of the process.

use causeway_catalog::{Catalog, CatalogEvent, EventLog, EventReplay};
use causeway_model::{Revision, format};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use tokio::sync::watch;

/// The state machine's published output. Catalogs are published atomically and in order.
#[derive(Debug)]
pub(crate) struct CatalogReplica {
    catalog: watch::Sender<Arc<Catalog>>,
    /// The index of the last applied log entry of any kind.
    applied: watch::Sender<Revision>,
    events: Mutex<EventLog>,
    /// The newest format version that a snapshot or an applied entry has needed.
    format: AtomicU16,
}

impl CatalogReplica {
    pub(crate) fn new() -> Self {
        let catalog = Arc::new(Catalog::new());
        let events = Mutex::new(EventLog::new(catalog.revision()));
        Self {
            catalog: watch::Sender::new(catalog),
            applied: watch::Sender::new(Revision(0)),
            events,
            format: AtomicU16::new(format::OLDEST_RELEASED),
        }
    }

    pub(crate) fn format(&self) -> u16 {
        self.format.load(Relaxed)
    }

    pub(crate) fn require_format(&self, version: u16) {
        self.format.fetch_max(version, Relaxed);
    }

    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        self.catalog.borrow().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<Arc<Catalog>> {
        self.catalog.subscribe()
    }

    pub(crate) fn applied(&self) -> watch::Receiver<Revision> {
        self.applied.subscribe()
    }

    pub(crate) fn since(&self, revision: Revision) -> EventReplay {
        self.events.lock().since(revision)
    }

    /// Publishes the catalog after a batch whose last log entry has the index `applied`.
    pub(crate) fn publish(
        &self,
        catalog: &Arc<Catalog>,
        applied: Revision,
        batch: &[(Revision, Vec<CatalogEvent>)],
    ) {
        let mut events = self.events.lock();
        for (revision, new_events) in batch {
            events.record(*revision, new_events);
        }
        drop(events);
        // publish events, then the catalog, then the index, so that woken waiters find the data
        // they need
        if self.catalog.borrow().revision() != catalog.revision() {
            self.catalog.send_replace(catalog.clone());
        }
        self.applied.send_replace(applied);
    }

    /// Publishes a catalog loaded from a snapshot.
    pub(crate) fn replace(&self, catalog: &Arc<Catalog>, applied: Revision) {
        self.events.lock().reset(catalog.revision());
        self.catalog.send_replace(catalog.clone());
        self.applied.send_replace(applied);
    }
}
