//! Tracks the export updates that one connection has yet to send.
//!
//! Only the services that the registry or presence report as changed are re-read, so a change costs
//! the same however many services exist. A full scan runs when the connection opens and after
//! missed changes.

use super::LinkedGateway;
use super::outgoing::STARTUP_POLL_INTERVAL;
use super::throttle::UpdateThrottle;
use crate::state::GatewayState;
use causeway_catalog::{CatalogEvent, EventReplay};
use causeway_federation::{DIGEST_INTERVAL, ExportCursor, ImportChange, SkippedExport};
use causeway_model::{Epoch, Revision, ServiceName};
use causeway_wire::link::LinkMessage;
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// Export changes within this time are batched.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// Full scans may take at most this fraction (1/N) of the time.
const FULL_SCAN_TIME_DIVISOR: u32 = 20;
/// More changed services than this trigger a full scan.
const MAX_CHANGED: usize = 4096;

/// Pending export updates for one connection.
pub(super) struct ExportUpdates<'h> {
    state: &'h GatewayState,
    peer: &'h LinkedGateway,
    cursor: ExportCursor,
    /// The peer requested a snapshot or reported its position, and the exporter has not been polled
    /// since.
    peer_requested: bool,
    /// Frames that are ready to send.
    frames: VecDeque<LinkMessage>,
    /// The services that may have changed.
    changed: BTreeSet<ServiceName>,
    partial_scan: UpdateThrottle,
    full_scan: UpdateThrottle,
    /// The last registry event processed.
    last_revision: Revision,
    paused: bool,
    left_out: BTreeSet<ServiceName>,
    digest_due: Instant,
    /// Nothing is sent before this time, while sidecars reconnect after a restart.
    held_until: Option<Instant>,
}

impl<'h> ExportUpdates<'h> {
    /// Starts with a full scan, for a peer that has our exports up to `have`.
    pub(super) fn new(
        state: &'h GatewayState,
        peer: &'h LinkedGateway,
        have: Option<(Epoch, Revision)>,
        now: Instant,
    ) -> Self {
        let mut updates = Self {
            state,
            peer,
            cursor: ExportCursor::new(have),
            peer_requested: false,
            frames: VecDeque::new(),
            changed: BTreeSet::new(),
            partial_scan: UpdateThrottle::new(BATCH_DELAY, BATCH_DELAY),
            full_scan: UpdateThrottle::new(BATCH_DELAY, BATCH_DELAY),
            last_revision: state.catalog().revision(),
            paused: false,
            left_out: BTreeSet::new(),
            digest_due: now,
            held_until: None,
        };
        updates.full_scan.schedule_now(now);
        updates
    }

    /// Schedules a scan of all exports.
    pub(super) fn schedule_full_scan(&mut self, now: Instant) {
        self.full_scan.schedule(now);
    }

    /// Marks the offer or endpoints of `name` as possibly changed.
    pub(super) fn service_changed(&mut self, now: Instant, name: &ServiceName) {
        if self.changed.len() >= MAX_CHANGED {
            return self.schedule_full_scan(now);
        }
        self.changed.insert(name.clone());
        self.partial_scan.schedule(now);
    }

    /// Handles a new catalog revision.
    pub(super) fn catalog_changed(&mut self, now: Instant) {
        let paused =
            self.state.catalog().link_by_id(self.peer.cluster.id).is_some_and(|link| link.paused);
        if std::mem::replace(&mut self.paused, paused) != paused {
            self.schedule_full_scan(now);
        }
        let EventReplay::Deltas(events) = self.state.registry.events_since(self.last_revision)
        else {
            self.last_revision = self.state.catalog().revision();
            return self.schedule_full_scan(now);
        };
        for (revision, event) in events {
            self.last_revision = revision;
            if let CatalogEvent::ServiceChanged(name)
            | CatalogEvent::ServiceRemoved(name)
            | CatalogEvent::ExportChanged(name) = event
            {
                self.service_changed(now, &name);
            }
        }
    }

    /// Handles the peer's request for all exports.
    pub(super) fn handle_snapshot_request(&mut self) {
        self.cursor.handle_send_snapshot();
        self.peer_requested = true;
    }

    /// Records that the peer has our exports up to `at`.
    pub(super) fn handle_have(&mut self, at: (Epoch, Revision)) {
        // Computing the delta from there is cheap. Scanning the exports is throttled separately.
        self.peer_requested |= self.cursor.handle_have(at);
    }

    /// Whether a full or partial scan is scheduled.
    #[cfg(test)]
    pub(super) fn looks(&self) -> (bool, bool) {
        (self.full_scan.due().is_some(), self.partial_scan.due().is_some())
    }

    /// The next timer deadline.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let due = [
            self.partial_scan.due(),
            self.full_scan.due(),
            self.cursor.poll_timeout(),
            Some(self.digest_due),
        ];
        due.into_iter().flatten().min().max(self.held_until)
    }

    /// The next export update or, once all are sent, a periodic digest.
    pub(super) fn next(&mut self, now: Instant) -> Option<LinkMessage> {
        if let Some(frame) = self.frames.pop_front() {
            return Some(frame);
        }
        if self.held_until.is_some_and(|until| now < until) {
            return None;
        }
        let refreshed = self.refresh(now);
        let peer_requested = std::mem::take(&mut self.peer_requested)
            || self.cursor.poll_timeout().is_some_and(|due| due <= now);
        let due = now >= self.digest_due;
        if !(refreshed || peer_requested || due) {
            return None;
        }
        let cluster = self.peer.cluster.id;
        if self.state.is_awaiting_sidecars(cluster)
            && self.state.with_peer(cluster, |linked| !linked.exporter.is_served()).unwrap_or(false)
        {
            // Keep everything that is due now pending until then.
            self.digest_due = now;
            self.peer_requested = peer_requested;
            self.held_until = Some(now + STARTUP_POLL_INTERVAL);
            return None;
        }
        self.held_until = None;
        let cursor = &mut self.cursor;
        let polled = self.state.with_peer_mut(cluster, |linked| {
            // Under one lock, so that the digest covers exactly the preceding frames.
            ((linked.exporter.poll(now, cursor), linked.exporter.digest()), ImportChange::default())
        });
        let Some((frames, digest_due)) = polled else {
            // The link was just removed. The notification will follow.
            self.digest_due = now + DIGEST_INTERVAL;
            return None;
        };
        self.frames.extend(frames.into_iter().map(LinkMessage::from));
        if let Some(frame) = self.frames.pop_front() {
            return Some(frame);
        }
        if due {
            self.digest_due = now + DIGEST_INTERVAL;
            return Some(digest_due.into());
        }
        None
    }

    /// Runs a scan if one is due, and returns whether it did.
    fn refresh(&mut self, now: Instant) -> bool {
        let cluster = &self.peer.cluster;
        if self.full_scan.take(now) {
            let started = Instant::now();
            self.changed.clear();
            let left_out = self.state.refresh_exports(cluster);
            self.full_scan
                .set_interval(BATCH_DELAY.max(started.elapsed() * FULL_SCAN_TIME_DIVISOR));
            let before = std::mem::take(&mut self.left_out);
            self.record_left_out(&before, left_out);
            return true;
        }
        if !self.partial_scan.take(now) {
            return false;
        }
        let changed = std::mem::take(&mut self.changed);
        let left_out = self.state.refresh_exports_of(cluster, &changed);
        let before = self.left_out.clone();
        self.left_out.retain(|name| !changed.contains(name));
        self.record_left_out(&before, left_out);
        true
    }

    fn record_left_out(&mut self, before: &BTreeSet<ServiceName>, left_out: Vec<SkippedExport>) {
        for SkippedExport { name, fault, .. } in left_out {
            if !before.contains(&name) {
                let reason = fault.reason();
                tracing::warn!(
                    cluster = %self.peer.cluster.name, service = %name, reason,
                    "not exported: {fault}"
                );
            }
            self.left_out.insert(name);
        }
    }
}
