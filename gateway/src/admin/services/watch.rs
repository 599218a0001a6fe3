//! A watch: everything there is, then what changes, one JSON object a line, until the gateway drains.
//!
//! A watcher holds 16 bytes of every service that it told, so that the same is not told twice, and the names of those that it has
//! to look at again, each once. The stream is pulled by the client's connection: one that does not read holds up nobody,
//! and what it misses meanwhile comes to one look at each service that changed, or at all of them when there were too many.
//!
//! Between the lines are cursors. A watch that resumes from one is told what changed since, or, when nobody remembers, everything
//! anew, marked as such.

mod sent;
#[cfg(test)]
mod tests;

use super::scan::ServiceScan;
use super::view::services;
use super::{BATCH_SIZE, ServiceFilter};
use crate::admin::api::ServiceEvent;
use crate::state::{ChangedServices, GatewayState, StateChange, WatchCursor};
use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use causeway_model::ServiceName;
use futures_util::stream;
use sent::SentServices;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::broadcast::{self, error::RecvError, error::TryRecvError};
use tokio::time::{Instant, sleep_until};

/// How often a quiet watch sends a line, so that nobody in between takes the connection for dead.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Lines are sent together up to about so many bytes.
const CHUNK_BYTES: usize = 64 * 1024;
/// The most services that wait to be looked at; of more, all are looked at.
const MAX_DIRTY: usize = 16_384;

/// The answer to a watch, which goes on after `resume` if it can.
pub(super) fn stream(state: GatewayState, filter: ServiceFilter, resume: Option<WatchCursor>) -> Response {
    let lines = stream::unfold(ServiceWatcher::new(state, filter, resume), |mut watcher| async move {
        let lines = watcher.next().await?;
        Some((Ok::<Bytes, Infallible>(lines), watcher))
    });
    let headers = [(CONTENT_TYPE, "application/x-ndjson"), (CACHE_CONTROL, "no-store")];
    (headers, Body::from_stream(lines)).into_response()
}

fn write_event(lines: &mut Vec<u8>, event: &ServiceEvent) {
    // texts and numbers in structs: there is nothing in them that JSON cannot write
    lines.extend(serde_json::to_vec(event).unwrap_or_default());
    lines.push(b'\n');
}

/// Stands for what services owe to the links that they come over. What else a link has changes often, and shows in no service.
fn links_fingerprint(state: &GatewayState) -> u64 {
    let mut hasher = DefaultHasher::new();
    for link in state.catalog().links() {
        let rules = (&link.merge_namespaces, &link.stale, link.paused, link.peer_paused);
        (&link.peer, link.established.0, format!("{rules:?}")).hash(&mut hasher);
    }
    hasher.finish()
}

struct ServiceWatcher {
    hub: GatewayState,
    filter: ServiceFilter,
    /// Wakes the watcher; what changed is asked of the hub.
    changes: broadcast::Receiver<StateChange>,
    draining: Pin<Box<dyn Future<Output = ()> + Send + Sync>>,
    sent_services: SentServices,
    /// Services to look at.
    dirty: BTreeSet<ServiceName>,
    /// A look at all services, while there is one.
    scan: Option<ServiceScan>,
    /// Whether another look is needed after that one.
    needs_rescan: bool,
    /// Stands for what links are like.
    links: u64,
    /// What is to be said first.
    opening: Option<ServiceEvent>,
    synced: bool,
    /// Up to where changes were followed, and up to where the client knows that it was told.
    position: WatchCursor,
    cursor: Option<WatchCursor>,
    /// When something was last sent.
    last_sent_at: Instant,
}

impl ServiceWatcher {
    fn new(state: GatewayState, filter: ServiceFilter, resume: Option<WatchCursor>) -> Self {
        // first the changes, then what they change: nothing falls in between
        let changes = state.subscribe();
        let draining = Box::pin(state.drain.started());
        let mut watcher = Self {
            changes,
            draining,
            position: resume.unwrap_or_else(|| state.watch_cursor()),
            links: links_fingerprint(&state),
            needs_rescan: false,
            hub: state,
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

    /// Tells everything.
    fn start_snapshot(&mut self) {
        self.sent_services = SentServices::for_snapshot();
        self.dirty.clear();
        self.needs_rescan = false;
        self.synced = false;
        self.start_scan();
        let (node, revision) = (self.hub.node.id().to_string(), self.hub.registry.revision().0);
        self.opening = Some(ServiceEvent::Snapshot { node, revision });
    }

    /// Tells what changed since the position.
    fn resume(&mut self) {
        match self.hub.changes_since(&mut self.position) {
            ChangedServices::Only(names) => {
                self.mark_dirty(names);
                if self.opening.is_none() {
                    let (node, revision) = (self.hub.node.id().to_string(), self.hub.registry.revision().0);
                    self.opening = Some(ServiceEvent::Resumed { node, revision });
                }
            }
            // to tell all that may have changed is to tell everything
            ChangedServices::Any(_) | ChangedServices::Unknown => self.start_snapshot(),
        }
    }

    fn start_scan(&mut self) {
        self.scan = self.filter.names.as_ref().map(|pattern| ServiceScan::new(pattern, None));
    }

    /// Takes in what changed meanwhile.
    fn collect_changes(&mut self) {
        match self.hub.changes_since(&mut self.position) {
            ChangedServices::Only(names) => self.mark_dirty(names),
            ChangedServices::Any(names) => {
                let links = links_fingerprint(&self.hub);
                if std::mem::replace(&mut self.links, links) != links {
                    // a look that is under way comes to its end first: links may change faster than it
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

    /// The next lines; nothing when the watch is over.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if self.hub.drain.is_draining() {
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
                () = sleep_until(self.last_sent_at + HEARTBEAT_INTERVAL) => return Some(self.heartbeat()),
            }
        }
    }

    /// Says that everything up to here has been told.
    fn write_checkpoint(&mut self, lines: &mut Vec<u8>) {
        if !self.synced {
            self.synced = true;
            write_event(lines, &ServiceEvent::Synced { revision: self.position.revision.0 });
        }
        if self.cursor != Some(self.position) {
            self.cursor = Some(self.position);
            let cursor = self.position.to_string();
            write_event(lines, &ServiceEvent::Cursor { revision: self.position.revision.0, cursor });
        }
    }

    /// The line of a quiet watch: a cursor, if what changed meanwhile was not asked for, else an empty one.
    fn heartbeat(&mut self) -> Bytes {
        let mut lines = Vec::new();
        self.write_checkpoint(&mut lines);
        if lines.is_empty() {
            lines.push(b'\n');
        }
        self.last_sent_at = Instant::now();
        lines.into()
    }

    /// Looks at some of the services that may have changed, and tells those that did.
    fn write_batch(&mut self, lines: &mut Vec<u8>) {
        while lines.len() < CHUNK_BYTES && !self.is_done() {
            let names: Vec<ServiceName> =
                std::iter::from_fn(|| self.dirty.pop_first()).take(BATCH_SIZE).collect();
            let names = if names.is_empty() { self.advance_scan() } else { names };
            self.write_changes(&names, lines);
            if lines.is_empty() {
                // nothing to send yet: others get their turn
                return;
            }
        }
    }

    fn advance_scan(&mut self) -> Vec<ServiceName> {
        let (Some(scan), Some(pattern)) = (&mut self.scan, &self.filter.names) else { return Vec::new() };
        let names = scan.next_batch(&self.hub, pattern, BATCH_SIZE);
        if self.scan.take_if(|scan| scan.is_done()).is_some() && std::mem::take(&mut self.needs_rescan) {
            self.start_scan();
        }
        names
    }

    fn write_changes(&mut self, names: &[ServiceName], lines: &mut Vec<u8>) {
        let found = services(&self.hub, names);
        let mut found = found.into_iter().peekable();
        for name in names {
            let text = name.to_string();
            let now =
                found.next_if(|service| service.name == text).filter(|service| self.filter.matches(service));
            if let Some(event) = self.sent_services.update(&text, now) {
                write_event(lines, &event);
            }
        }
    }

    /// Takes in that something changed; nothing when there will be no more.
    fn drain_notifications(&mut self, first: &Result<StateChange, RecvError>) -> Option<()> {
        if *first == Err(RecvError::Closed) {
            return None;
        }
        while !matches!(self.changes.try_recv(), Err(TryRecvError::Empty | TryRecvError::Closed)) {}
        Some(())
    }
}
