//! Sends this cluster's service updates over a link, and receives the peer's.
//!
//! A change of a service goes out as an export summary, and also as an endpoint list if the peer
//! uses the service. [`ServiceUpdates::handle_change`] marks the service, [`ServiceUpdates::next`]
//! reads its current state and builds the message, and on the other side
//! [`ServiceUpdates::handle_message`] stores it and notifies the sessions with sidecars.
//!
//! Only changed services are re-read, so a change costs the same however many services exist. A
//! full scan runs when the connection opens and after missed changes.

use super::LinkedGateway;
use super::close_reason::{LinkCloseReason, check_limit};
use super::endpoint_updates::{EndpointUpdates, STARTUP_POLL_INTERVAL};
use super::evacuations;
use super::outgoing::OutgoingQueue;
use causeway_catalog::{CatalogEvent, EventReplay};
use causeway_gateway_state::throttle::UpdateThrottle;
use causeway_gateway_state::{ClusterReplica, GatewayState, LinkTable, ServiceViews, StateChange};
use causeway_links::path_health::LOSS_TIMEOUT;
use causeway_links::{
    DIGEST_INTERVAL, DigestAction, ExportCursor, ImportChange, SkippedExport, SnapshotFetch,
};
use causeway_model::{Epoch, NodeId, Revision, ServiceHandle, ServiceName};
use causeway_wire::evacuation::LINK_EVACUATIONS;
use causeway_wire::link::{
    Endpoints, Exports, ExportsDigest, HaveExports, LinkMessage, UseServices,
};
use causeway_wire::telemetry::links::LINK_FORMAT_5;
use causeway_wire::view::PolicyDigest;
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// Export changes within this time are batched.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// Full scans may take at most this fraction (1/N) of the time.
const FULL_SCAN_TIME_DIVISOR: u32 = 20;
/// More changed services than this trigger a full scan.
const MAX_CHANGED: usize = 4096;
/// Maximum number of services that a peer may report as in use.
const MAX_USED: usize = 4096;
/// Maximum number of export snapshots fetched concurrently. A starting gateway may need hundreds,
/// which would overflow its buffers.
const MAX_CONCURRENT_SNAPSHOTS: usize = 16;
/// The service updates of one connection, in both directions.
pub(super) struct ServiceUpdates<'h> {
    links: &'h LinkTable,
    peer: &'h LinkedGateway,
    exports: ExportUpdates<'h>,
    endpoints: EndpointUpdates<'h>,
    /// Whether the peer's exports are imported over this connection.
    imports: bool,
}

impl<'h> ServiceUpdates<'h> {
    /// Starts with everything pending, for a peer that has our exports up to `have`.
    pub(super) fn new(
        state: &'h GatewayState,
        peer: &'h LinkedGateway,
        have: Option<(Epoch, Revision)>,
        imports: bool,
        now: Instant,
    ) -> Self {
        let exports = ExportUpdates::new(state, peer, have, now);
        let endpoints = EndpointUpdates::new(state, peer);
        let mut updates = Self { links: &state.links, peer, exports, endpoints, imports };
        updates.resync(now);
        updates
    }

    /// Sets the peer's link protocol version.
    pub(super) fn with_protocol(mut self, protocol: u16) -> Self {
        self.endpoints.evacuations.protocol = protocol;
        if protocol < LINK_EVACUATIONS {
            // It may have been restored from a backup of an older release.
            self.links.set_evacuated(
                self.peer.cluster.id,
                None,
                Default::default(),
                Default::default(),
            );
        }
        self
    }

    /// Marks the services that `change` may affect.
    pub(super) fn handle_change(&mut self, now: Instant, change: &StateChange) {
        match change {
            StateChange::Service(name) => {
                self.exports.service_changed(now, name);
                self.endpoints.service_changed(now, name);
            }
            StateChange::Catalog => {
                self.exports.catalog_changed(now);
                self.endpoints.catalog_changed(now);
            }
            _ => {}
        }
    }

    /// Marks all services, after missed changes.
    pub(super) fn resync(&mut self, now: Instant) {
        self.exports.full_scan.schedule(now);
        self.endpoints.resync(now);
    }

    /// Makes a digest due now. The one after it waits for the next idle heartbeat.
    pub(super) fn send_digest_early(&mut self, now: Instant) {
        self.exports.digest_due = now;
        self.exports.digest_pause = LOSS_TIMEOUT;
    }

    /// The next update to send, endpoints first.
    pub(super) fn next(&mut self, now: Instant) -> Option<LinkMessage> {
        self.endpoints.next(now).or_else(|| self.exports.next(now))
    }

    /// The next timer deadline.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.endpoints.throttle.due().into_iter().chain(self.exports.poll_timeout()).min()
    }

    /// Handles `message` if it is about services, and otherwise returns it. An error ends the
    /// connection.
    pub(super) fn handle_message(
        &mut self,
        now: Instant,
        message: LinkMessage,
        outgoing: &mut OutgoingQueue<'_>,
    ) -> Result<Option<LinkMessage>, LinkCloseReason> {
        match message {
            LinkMessage::Exports(exports) => self.handle_exports(now, exports, outgoing)?,
            LinkMessage::Endpoints(endpoints) => self.handle_endpoints(endpoints),
            LinkMessage::Evacuations(new) => evacuations::receive(self.links, self.peer, new)?,
            LinkMessage::Digest(digest) => self.handle_digest(now, &digest, outgoing),
            LinkMessage::SendSnapshot(_) => self.exports.handle_snapshot_request(),
            LinkMessage::HaveExports(HaveExports { epoch, revision }) => {
                self.exports.handle_have((epoch, revision))
            }
            LinkMessage::UseServices(UseServices { handles }) => {
                check_limit("services in use", handles.len(), MAX_USED)?;
                self.endpoints.set_used_services(handles);
            }
            other => return Ok(Some(other)),
        }
        Ok(None)
    }

    fn handle_exports(
        &self,
        now: Instant,
        exports: Exports,
        outgoing: &mut OutgoingQueue<'_>,
    ) -> Result<(), LinkCloseReason> {
        if !self.imports {
            return Ok(());
        }
        let node = self.peer.node;
        let result = self.links.update_imports(self.peer.cluster.id, |linked| {
            match linked.imports.handle_exports(now, node, exports) {
                Ok(change) => (Ok(()), change),
                Err(error) => (Err(error), ImportChange::default()),
            }
        });
        let Some(Err(error)) = result else { return Ok(()) };
        if error.is_violation() {
            return Err(LinkCloseReason::Violation(error.to_string()));
        }
        if matches!(error, causeway_links::ImportError::NotOpen(_)) {
            return Err(LinkCloseReason::Inconsistent);
        }
        tracing::debug!(
            cluster = %self.peer.cluster.name, %node,
            reason = error.reason(),
            "{error}"
        );
        if error.needs_snapshot() {
            outgoing.request_snapshot();
        }
        Ok(())
    }

    fn handle_digest(
        &self,
        now: Instant,
        digest: &ExportsDigest,
        outgoing: &mut OutgoingQueue<'_>,
    ) {
        if !self.imports {
            return;
        }
        let node: NodeId = self.peer.node;
        let has_capacity = self.links.snapshots_in_flight(now) < MAX_CONCURRENT_SNAPSHOTS;
        let fetch = if has_capacity { SnapshotFetch::Allowed } else { SnapshotFetch::Deferred };
        let outcome = self.links.update_imports(self.peer.cluster.id, |linked| {
            let result = linked.imports.handle_digest(now, node, digest, fetch);
            ((result.action, result.adopted), result.change)
        });
        match outcome {
            Some((DigestAction::RequestSnapshot, _)) => outgoing.request_snapshot(),
            Some((DigestAction::InSync, adopted)) => {
                outgoing.confirm_exports((digest.epoch, digest.revision), adopted);
            }
            Some((DigestAction::Wait, _)) | None => {}
        }
    }

    fn handle_endpoints(&self, mut received: Endpoints) {
        if self.endpoints.evacuations.protocol < LINK_FORMAT_5 {
            received.policy_digest = Some(PolicyDigest::unknown(self.peer.cluster.id));
        }
        let handle: ServiceHandle = received.handle;
        let result = self.links.update_imports(self.peer.cluster.id, |linked| {
            let result = linked.endpoints.handle_endpoints(received);
            let mut change = ImportChange::default();
            if result.changed
                && let Some(import) = linked.imports.by_handle(handle)
            {
                change.changed.insert(import.name());
            }
            (result, change)
        });
        if let Some(result) = result.filter(|result| result.dropped > 0) {
            let cluster = &self.peer.cluster.name;
            let node = self.peer.node;
            tracing::debug!(
                %cluster, %node, %handle, dropped = result.dropped,
                unasked = result.unsolicited,
                "endpoints dropped"
            );
        }
    }

    /// Whether a full and whether a partial scan of the exports is scheduled.
    #[cfg(test)]
    pub(super) fn scheduled_scans(&self) -> (bool, bool) {
        (self.exports.full_scan.due().is_some(), self.exports.partial_scan.due().is_some())
    }
}

/// Pending export updates for one connection.
struct ExportUpdates<'h> {
    replica: &'h ClusterReplica,
    links: &'h LinkTable,
    services: &'h ServiceViews,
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
    left_out: BTreeSet<ServiceName>,
    digest_due: Instant,
    /// The time from the next digest to the one after it.
    digest_pause: Duration,
    /// Nothing is sent before this time, while sidecars reconnect after a restart.
    held_until: Option<Instant>,
}

impl<'h> ExportUpdates<'h> {
    /// Starts with a full scan, for a peer that has our exports up to `have`.
    fn new(
        state: &'h GatewayState,
        peer: &'h LinkedGateway,
        have: Option<(Epoch, Revision)>,
        now: Instant,
    ) -> Self {
        let mut updates = Self {
            replica: &state.replica,
            links: &state.links,
            services: &state.services,
            peer,
            cursor: ExportCursor::new(have),
            peer_requested: false,
            frames: VecDeque::new(),
            changed: BTreeSet::new(),
            partial_scan: UpdateThrottle::new(BATCH_DELAY, BATCH_DELAY),
            full_scan: UpdateThrottle::new(BATCH_DELAY, BATCH_DELAY),
            last_revision: state.replica.catalog().revision(),
            left_out: BTreeSet::new(),
            digest_due: now,
            digest_pause: DIGEST_INTERVAL,
            held_until: None,
        };
        updates.full_scan.schedule_now(now);
        updates
    }

    /// Marks the offer or endpoints of `name` as possibly changed.
    fn service_changed(&mut self, now: Instant, name: &ServiceName) {
        if self.changed.len() >= MAX_CHANGED {
            return self.full_scan.schedule(now);
        }
        self.changed.insert(name.clone());
        self.partial_scan.schedule(now);
    }

    /// Handles a new catalog revision.
    fn catalog_changed(&mut self, now: Instant) {
        let EventReplay::Deltas(events) = self.replica.registry.events_since(self.last_revision)
        else {
            self.last_revision = self.replica.catalog().revision();
            return self.full_scan.schedule(now);
        };
        for (revision, event) in events {
            self.last_revision = revision;
            // Pausing the link or relabelling the peer can affect any export.
            if matches!(&event, CatalogEvent::LinkChanged(name) if *name == self.peer.cluster.name)
            {
                self.full_scan.schedule(now);
            }
            if let CatalogEvent::ServiceChanged(name)
            | CatalogEvent::ServiceRemoved(name)
            | CatalogEvent::ExportChanged(name) = event
            {
                self.service_changed(now, &name);
            }
        }
    }

    /// Handles the peer's request for all exports.
    fn handle_snapshot_request(&mut self) {
        self.cursor.handle_send_snapshot();
        self.peer_requested = true;
    }

    /// Records that the peer has our exports up to `at`.
    fn handle_have(&mut self, at: (Epoch, Revision)) {
        // Computing the delta from there is cheap. Scanning the exports is throttled separately.
        self.peer_requested |= self.cursor.handle_have(at);
    }

    /// The next timer deadline.
    fn poll_timeout(&self) -> Option<Instant> {
        let due = [
            self.partial_scan.due(),
            self.full_scan.due(),
            self.cursor.poll_timeout(),
            Some(self.digest_due),
        ];
        due.into_iter().flatten().min().max(self.held_until)
    }

    /// The next export update or, once all are sent, a periodic digest.
    fn next(&mut self, now: Instant) -> Option<LinkMessage> {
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
        if self.links.is_awaiting_sidecars(cluster)
            && self.links.with_peer(cluster, |linked| !linked.exporter.is_served()).unwrap_or(false)
        {
            // Keep everything that is due now pending until then.
            self.digest_due = now;
            self.peer_requested = peer_requested;
            self.held_until = Some(now + STARTUP_POLL_INTERVAL);
            return None;
        }
        self.held_until = None;
        let cursor = &mut self.cursor;
        let polled = self.links.with_peer_mut(cluster, |linked| {
            // Under one lock, so that the digest covers exactly the preceding frames.
            (linked.exporter.poll(now, cursor), linked.exporter.digest())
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
            self.digest_due = now + std::mem::replace(&mut self.digest_pause, DIGEST_INTERVAL);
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
            let left_out = self.services.refresh_exports(cluster);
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
        let left_out = self.services.refresh_exports_of(cluster, &changed);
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
