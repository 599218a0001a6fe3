//! Earlier versions of documents.
//!
//! Each gateway derives them from its replica and keeps them in a file. In the registry, they would
//! need a format that earlier releases cannot read. A gateway that has not seen every change asks
//! its siblings for theirs.

mod change_log;
mod comparison;

use super::ClusterReplica;
use crate::ClusterPeers;
use causeway_api::DocumentChange;
use causeway_catalog::{Catalog, EventReplay};
use causeway_model::{GatewayRole, NodeId, Revision, format};
use causeway_runtime::clock::next_tick;
use causeway_runtime::files::{open_no_follow, read_limited, write_private};
use causeway_wire::peer::{AskHistory, HistoryCopy, PeerMessage};
use change_log::{ChangeLog, HistoryFileWrite, MAX_FILE_BYTES};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const FILE: &str = "history.jsonl";
/// How often siblings are asked until each has answered, and how long they may take.
const ASK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a request waits for the changes that the replica has just applied.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// The latest changes of documents, with their authors and earlier versions.
pub struct DocumentHistory {
    replica: Arc<ClusterReplica>,
    log: Mutex<ChangeLog>,
    unsaved: Notify,
    has_write_failed: AtomicBool,
    /// The revision up to which the replica's changes are in the log and the file.
    recorded: watch::Sender<Revision>,
    /// The siblings whose histories were merged since the last gap in this one.
    merged: Mutex<BTreeSet<NodeId>>,
}

impl DocumentHistory {
    pub(super) fn new(replica: Arc<ClusterReplica>) -> Self {
        let mut log = ChangeLog::default();
        let path = replica.node.data_dir().join(FILE);
        match path.exists().then(|| read_limited(&path, MAX_FILE_BYTES)) {
            Some(Ok(lines)) => log.merge(&String::from_utf8_lossy(&lines)),
            Some(Err(error)) => tracing::warn!(
                %error,
                "cannot read the change history from {FILE}; requesting it from other gateways"
            ),
            None => {}
        }
        Self {
            replica,
            log: Mutex::new(log),
            unsaved: Notify::new(),
            has_write_failed: AtomicBool::new(false),
            recorded: watch::Sender::default(),
            merged: Mutex::default(),
        }
    }

    /// Records that this release has created the cluster.
    pub fn mark_new_cluster(&self) {
        self.log.lock().raise_first_format(format::LATEST);
        self.unsaved.notify_one();
    }

    /// The format version of the oldest release that the cluster could go back to.
    pub fn rollback_format(&self) -> u16 {
        self.replica.registry.required_format().max(self.log.lock().first_format())
    }

    /// The changes from the Unix time `at` on, the newest first.
    pub fn since(&self, at: u64) -> impl Iterator<Item = DocumentChange> + use<> {
        self.log.lock().since(at)
    }

    /// Briefly waits until the changes that the replica has applied are recorded and saved.
    pub async fn wait_recorded(&self) {
        let revision = self.replica.catalog().revision();
        let mut recorded = self.recorded.subscribe();
        let _ = timeout(CATCH_UP_TIMEOUT, recorded.wait_for(|at| *at >= revision)).await;
    }

    /// The whole history, for a sibling.
    pub fn copy(&self) -> HistoryCopy {
        HistoryCopy { lines: self.log.lock().to_lines() }
    }

    /// Records and saves changes until `stop`.
    pub(super) fn run(
        self: Arc<Self>,
        peers: ClusterPeers,
        stop: CancellationToken,
    ) -> impl Future<Output = ()> {
        // taken now, so that no change before the task's first poll is missed
        let mut catalogs = self.replica.registry.watch();
        let first = catalogs.borrow_and_update().clone();
        async move {
            if self.replica.node.role() != GatewayRole::Gateway {
                drop(first);
                self.recorded.send_replace(Revision(u64::MAX));
                return stop.cancelled().await;
            }
            let work = async { tokio::join!(self.record(first, catalogs), self.ask(&peers)) };
            stop.run_until_cancelled(Box::pin(work)).await;
        }
    }

    async fn record(&self, mut old: Arc<Catalog>, mut catalogs: watch::Receiver<Arc<Catalog>>) {
        loop {
            self.save().await;
            self.recorded.send_replace(old.revision());
            tokio::select! {
                () = self.unsaved.notified() => continue,
                Ok(()) = catalogs.changed() => {}
            }
            let new = catalogs.borrow_and_update().clone();
            let old = std::mem::replace(&mut old, new.clone());
            let found = match self.replica.registry.events_since(old.revision()) {
                EventReplay::Deltas(events) => {
                    spawn_blocking(move || comparison::compare(&old, &new, events)).await.ok()
                }
                EventReplay::Snapshot => None,
            };
            if found.as_ref().is_none_or(|found| found.has_gap) {
                self.merged.lock().clear();
            }
            if let Some(found) = found {
                self.log.lock().extend(found.changes);
            }
        }
    }

    async fn ask(&self, peers: &ClusterPeers) {
        loop {
            let mut nodes = peers.connected();
            nodes.retain(|node| !self.merged.lock().contains(node));
            for node in nodes {
                if self.replica.role_of(node) != Some(GatewayRole::Gateway)
                    || self.replica.registry.lacks_format(node, format::LATEST)
                {
                    continue;
                }
                let reply = peers.request(node, AskHistory {}.into(), ASK_INTERVAL).await;
                let Ok(PeerMessage::History(copy)) = reply else { continue };
                self.merged.lock().insert(node);
                self.log.lock().merge(&copy.lines);
                self.unsaved.notify_one();
            }
            next_tick(ASK_INTERVAL).await;
        }
    }

    async fn save(&self) {
        let Some(update) = self.log.lock().take_update() else { return };
        let path = self.replica.node.data_dir().join(FILE);
        let Ok(Err(error)) = spawn_blocking(move || write(&path, &update)).await else {
            self.has_write_failed.store(false, Relaxed);
            return;
        };
        self.log.lock().mark_file_outdated();
        if !self.has_write_failed.swap(true, Relaxed) {
            tracing::warn!(
                %error,
                "cannot save the change history to {FILE}; after a restart, recent changes may be \
                 missing from `causeway history` and `causeway undo`"
            );
        }
    }
}

fn write(path: &Path, update: &HistoryFileWrite) -> io::Result<()> {
    match update {
        HistoryFileWrite::Replace(text) => {
            write_private(path, text.as_bytes()).map_err(io::Error::other)
        }
        HistoryFileWrite::Append(lines) => {
            let mut file = open_no_follow(OpenOptions::new().append(true), path)?;
            file.write_all(lines.as_bytes())?;
            file.sync_data()
        }
    }
}
