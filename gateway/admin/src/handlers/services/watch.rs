//! Service watches: a snapshot followed by changes, one JSON object per line, until the gateway
//! drains.
//!
//! A watcher stores 16 bytes per sent service to suppress duplicates, plus the set of names to
//! recheck. The client's connection pulls the stream, so a slow client blocks nobody. Its missed
//! changes collapse into one recheck per service, or a full scan if there are too many.
//!
//! The stream contains cursors. A watch resumed from a cursor gets the changes since then, or a new
//! snapshot if that history is gone.

mod sent;
#[cfg(test)]
mod tests;

use super::scan::ServiceScan;
use super::view::services;
use super::{BATCH_SIZE, ServiceFilter};
use crate::request_limits::WATCH_CONTENT_TYPE;
use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use causeway_api::ServiceEvent;
use causeway_gateway_state::{
    ChangedServices, ClusterReplica, GatewayState, StateChange, WatchCursor,
};
use causeway_model::ServiceName;
use futures_util::stream;
use sent::SentServices;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::broadcast::{self, error::RecvError, error::TryRecvError};
use tokio::time::{Instant, sleep_until};

/// How often an idle watch sends a line, so that intermediaries keep the connection open.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Approximate maximum size of a chunk of lines.
const CHUNK_BYTES: usize = 64 * 1024;
/// Maximum number of services awaiting a recheck. Above this, a new snapshot is sent.
const MAX_DIRTY: usize = 16_384;

/// Returns the streaming response for a watch, continuing from `resume` if possible.
pub(super) fn stream(
    state: GatewayState,
    filter: ServiceFilter,
    resume: Option<WatchCursor>,
) -> Response {
    let lines =
        stream::unfold(ServiceWatcher::new(state, filter, resume), |mut watcher| async move {
            let lines = watcher.next().await?;
            Some((Ok::<Bytes, !>(lines), watcher))
        });
    let headers = [(CONTENT_TYPE, WATCH_CONTENT_TYPE), (CACHE_CONTROL, "no-store")];
    (headers, Body::from_stream(lines)).into_response()
}

fn write_event(lines: &mut Vec<u8>, event: &ServiceEvent) {
    // Serializing structs of strings and numbers cannot fail.
    lines.extend(serde_json::to_vec(event).unwrap_or_default());
    lines.push(b'\n');
}

/// Hashes the link properties that affect services. Other properties change often and are ignored.
fn links_fingerprint(replica: &ClusterReplica) -> u64 {
    let mut hasher = DefaultHasher::new();
    let catalog = replica.catalog();
    for link in catalog.links() {
        let is_withheld = link.peer_paused || catalog.is_refused_by(link);
        let rules = (&link.merge_namespaces, &link.stale, link.paused, is_withheld);
        (&link.peer, link.established.0, format!("{rules:?}")).hash(&mut hasher);
    }
    hasher.finish()
}

struct ServiceWatcher {
    state: GatewayState,
    filter: ServiceFilter,
    /// Only wakes the watcher; the changes are read from the gateway state.
    changes: broadcast::Receiver<StateChange>,
    draining: Pin<Box<dyn Future<Output = ()> + Send + Sync>>,
    sent_services: SentServices,
    /// Services to recheck.
    dirty: BTreeSet<ServiceName>,
    /// The full scan in progress, if any.
    scan: Option<ServiceScan>,
    /// Whether another scan must follow the current one.
    needs_rescan: bool,
    /// Last result of [`links_fingerprint`].
    links: u64,
    /// The event to send first.
    opening: Option<ServiceEvent>,
    synced: bool,
    /// Position up to which changes were collected. `cursor` is the last position sent to the
    /// client.
    position: WatchCursor,
    cursor: Option<WatchCursor>,
    last_sent_at: Instant,
}

impl ServiceWatcher {
    fn new(state: GatewayState, filter: ServiceFilter, resume: Option<WatchCursor>) -> Self {
        // Subscribe before reading the state, so that no change is missed.
        let changes = state.changes.subscribe();
        let draining = Box::pin(state.drain.started());
        let mut watcher = Self {
            changes,
            draining,
            position: resume.unwrap_or_else(|| state.changes.index.watch_cursor()),
            links: links_fingerprint(&state.replica),
            needs_rescan: false,
            state,
            filter,
            sent_services: SentServices::default(),
            dirty: BTreeSet::new(),
            scan: None,
            opening: None,
            synced: false,
            cursor: None,
            last_sent_at: Instant::now(),
        };
        match resume {
            Some(_) => watcher.resume(),
            None => watcher.start_snapshot(),
        }
        watcher
    }

    /// Starts a full snapshot.
    fn start_snapshot(&mut self) {
        self.sent_services = SentServices::for_snapshot();
        self.dirty.clear();
        self.needs_rescan = false;
        self.synced = false;
        self.start_scan();
        let node = self.state.replica.node.id().to_string();
        let revision = self.state.replica.registry.revision().0;
        self.opening = Some(ServiceEvent::Snapshot { node, revision });
    }

    /// Starts with the changes since the current position.
    fn resume(&mut self) {
        match self.state.changes.index.changes_since(&mut self.position) {
            ChangedServices::Only(names) => {
                self.mark_dirty(names);
                if self.opening.is_none() {
                    let node = self.state.replica.node.id().to_string();
                    let revision = self.state.replica.registry.revision().0;
                    self.opening = Some(ServiceEvent::Resumed { node, revision });
                }
            }
            // If any service may have changed, send a full snapshot.
            ChangedServices::Any(_) | ChangedServices::Unknown => self.start_snapshot(),
        }
    }

    fn start_scan(&mut self) {
        self.scan = self.filter.names.as_ref().map(|pattern| ServiceScan::new(pattern, None));
    }

    /// Collects the changes since the last call.
    fn collect_changes(&mut self) {
        match self.state.changes.index.changes_since(&mut self.position) {
            ChangedServices::Only(names) => self.mark_dirty(names),
            ChangedServices::Any(names) => {
                let links = links_fingerprint(&self.state.replica);
                if std::mem::replace(&mut self.links, links) != links {
                    // Let a running scan finish first: links may change faster than a scan
                    // completes.
                    self.needs_rescan = self.scan.is_some();
                    if !self.needs_rescan {
                        self.start_scan();
                    }
                }
                self.mark_dirty(names);
            }
            ChangedServices::Unknown => self.start_snapshot(),
        }
    }

    fn mark_dirty(&mut self, names: Vec<ServiceName>) {
        self.dirty.extend(names.into_iter().filter(|name| self.filter.names(name)));
        if self.dirty.len() > MAX_DIRTY {
            self.start_snapshot();
        }
    }

    fn is_done(&self) -> bool {
        self.dirty.is_empty() && self.scan.is_none()
    }

    /// Returns the next lines, or `None` when the watch has ended.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if self.state.drain.is_draining() {
                return None;
            }
            self.collect_changes();
            let mut lines = Vec::new();
            if let Some(opening) = self.opening.take() {
                write_event(&mut lines, &opening);
            }
            self.write_batch(&mut lines);
            if self.is_done() && (!self.synced || !lines.is_empty()) {
                self.write_checkpoint(&mut lines);
            }
            if !lines.is_empty() {
                self.last_sent_at = Instant::now();
                return Some(lines.into());
            }
            if !self.is_done() {
                tokio::task::yield_now().await;
                continue;
            }
            tokio::select! {
                () = &mut self.draining => return None,
                received = self.changes.recv() => self.drain_notifications(&received)?,
                () = sleep_until(
                    self.last_sent_at + HEARTBEAT_INTERVAL
                ) => return Some(self.heartbeat()),
            }
        }
    }

    /// Writes `synced` the first time, and a cursor if the position has advanced.
    fn write_checkpoint(&mut self, lines: &mut Vec<u8>) {
        if !self.synced {
            self.synced = true;
            write_event(lines, &ServiceEvent::Synced { revision: self.position.revision.0 });
        }
        if self.cursor != Some(self.position) {
            self.cursor = Some(self.position);
            let cursor = self.position.to_string();
            write_event(
                lines,
                &ServiceEvent::Cursor { revision: self.position.revision.0, cursor },
            );
        }
    }

    /// Returns the line for an idle watch: a cursor if only unwatched services changed, otherwise
    /// an empty line.
    fn heartbeat(&mut self) -> Bytes {
        let mut lines = Vec::new();
        self.write_checkpoint(&mut lines);
        if lines.is_empty() {
            lines.push(b'\n');
        }
        self.last_sent_at = Instant::now();
        lines.into()
    }

    /// Rechecks a batch of services and writes events for those that changed.
    fn write_batch(&mut self, lines: &mut Vec<u8>) {
        while lines.len() < CHUNK_BYTES && !self.is_done() {
            let names: Vec<ServiceName> =
                std::iter::from_fn(|| self.dirty.pop_first()).take(BATCH_SIZE).collect();
            let names = if names.is_empty() { self.advance_scan() } else { names };
            self.write_changes(&names, lines);
            if lines.is_empty() {
                // Nothing to send yet: yield to other tasks.
                return;
            }
        }
    }

    fn advance_scan(&mut self) -> Vec<ServiceName> {
        let (Some(scan), Some(pattern)) = (&mut self.scan, &self.filter.names) else {
            return Vec::new();
        };
        let names = scan.next_batch(&self.state, pattern, BATCH_SIZE);
        if self.scan.take_if(|scan| scan.is_done()).is_some()
            && std::mem::take(&mut self.needs_rescan)
        {
            self.start_scan();
        }
        names
    }

    fn write_changes(&mut self, names: &[ServiceName], lines: &mut Vec<u8>) {
        let found = services(&self.state.replica, &self.state.services, names);
        let mut found = found.into_iter().peekable();
        for name in names {
            let text = name.to_string();
            let now = found
                .next_if(|service| service.name == text)
                .filter(|service| self.filter.matches(service));
            if let Some(event) = self.sent_services.update(&text, now) {
                write_event(lines, &event);
            }
        }
    }

    /// Discards pending notifications. Returns `None` if the channel is closed.
    fn drain_notifications(&mut self, first: &Result<StateChange, RecvError>) -> Option<()> {
        if *first == Err(RecvError::Closed) {
            return None;
        }
        while !matches!(self.changes.try_recv(), Err(TryRecvError::Empty | TryRecvError::Closed)) {}
        Some(())
    }
}
