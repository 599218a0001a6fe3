//! What of this cluster's exports one connection is yet to tell.
//!
//! The registry and presence name the services that changed, and only those are looked at: a change costs the same however many services
//! there are. All of them are looked at when the connection is made, and when changes were missed.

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

/// Changes of exports within this time are told together.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// Looking at all exports takes at most one part in so many of the time.
const FULL_SCAN_TIME_DIVISOR: u32 = 20;
/// With more changed services than this, all are looked at.
const MAX_CHANGED: usize = 4096;

/// What is to be told of exports.
pub(super) struct ExportUpdates<'h> {
    state: &'h GatewayState,
    peer: &'h LinkedGateway,
    cursor: ExportCursor,
    /// The peer asked for all exports or said what it has, and nobody looked whether something is to be told now.
    peer_requested: bool,
    /// Frames that are cut already.
    frames: VecDeque<LinkMessage>,
    /// The services that may have changed.
    changed: BTreeSet<ServiceName>,
    partial_scan: UpdateThrottle,
    full_scan: UpdateThrottle,
    /// Up to where the registry's events were followed.
    last_revision: Revision,
    paused: bool,
    left_out: BTreeSet<ServiceName>,
    digest_due: Instant,
    /// Nothing is told before: sidecars may come back after this process was started.
    held_until: Option<Instant>,
}

impl<'h> ExportUpdates<'h> {
    /// What is to be told to a peer whose copy of our exports ends at `have`: everything, to begin with.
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

    /// Any export may have changed.
    pub(super) fn schedule_full_scan(&mut self, now: Instant) {
        self.full_scan.schedule(now);
    }

    /// The offer or the endpoints of `name` may have changed.
    pub(super) fn service_changed(&mut self, now: Instant, name: &ServiceName) {
        if self.changed.len() >= MAX_CHANGED {
            return self.schedule_full_scan(now);
        }
        self.changed.insert(name.clone());
        self.partial_scan.schedule(now);
    }

    /// The registry has a new revision.
    pub(super) fn catalog_changed(&mut self, now: Instant) {
        let paused = self.state.catalog().link_by_id(self.peer.cluster.id).is_some_and(|link| link.paused);
        if std::mem::replace(&mut self.paused, paused) != paused {
            self.schedule_full_scan(now);
        }
        let EventReplay::Deltas(events) = self.state.registry.events_since(self.last_revision) else {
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

    /// The peer asks for all exports.
    pub(super) fn handle_snapshot_request(&mut self) {
        self.cursor.handle_send_snapshot();
        self.peer_requested = true;
    }

    /// What it told a digest of is what the peer has.
    pub(super) fn handle_have(&mut self, at: (Epoch, Revision)) {
        // to look what leads on from there is little work; to look what the exports are has a pace of its own
        self.peer_requested |= self.cursor.handle_have(at);
    }

    /// Whether all exports, or some, will be looked at.
    #[cfg(test)]
    pub(super) fn looks(&self) -> (bool, bool) {
        (self.full_scan.due().is_some(), self.partial_scan.due().is_some())
    }

    /// When there is something to say although nothing happens.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        let due = [
            self.partial_scan.due(),
            self.full_scan.due(),
            self.cursor.poll_timeout(),
            Some(self.digest_due),
        ];
        due.into_iter().flatten().min().max(self.held_until)
    }

    /// Exports that changed; once all are told, from time to time what they add up to.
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
            // all that is due now is due again then
            self.digest_due = now;
            self.peer_requested = peer_requested;
            self.held_until = Some(now + STARTUP_POLL_INTERVAL);
            return None;
        }
        self.held_until = None;
        let cursor = &mut self.cursor;
        let polled = self.state.with_peer_mut(cluster, |linked| {
            // in one go: a digest is of what was told before it
            ((linked.exporter.poll(now, cursor), linked.exporter.digest()), ImportChange::default())
        });
        let Some((frames, digest_due)) = polled else {
            // the link was removed a moment ago: word of it is on its way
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

    /// Looks at what may have changed, if it is time to; whether it was.
    fn refresh(&mut self, now: Instant) -> bool {
        let cluster = &self.peer.cluster;
        if self.full_scan.take(now) {
            let started = Instant::now();
            self.changed.clear();
            let left_out = self.state.refresh_exports(cluster);
            self.full_scan.set_interval(BATCH_DELAY.max(started.elapsed() * FULL_SCAN_TIME_DIVISOR));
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
                tracing::warn!(cluster = %self.peer.cluster.name, service = %name, reason, "not exported: {fault}");
            }
            self.left_out.insert(name);
        }
    }
}
