//! Tracks what still has to be sent to one sibling.
//!
//! Messages are not queued but built from the current table when polled. A slow sibling therefore
//! uses no extra memory and gets only the last change to each row.

use super::LocalTable;
use super::replica::TableReplica;
use crate::{PresenceConfig, PresenceMessage, WorkloadRow};
use std::sync::Arc;
use std::time::Instant;

#[derive(Debug, Default)]
pub(super) struct PresenceOutbox {
    up: bool,
    hello: bool,
    digest: bool,
    heartbeat: bool,
    /// A pending request for the sibling's rows; true for a full snapshot.
    request: Option<bool>,
    /// The version sent so far.
    sent: u64,
    snapshot: Option<OutgoingSnapshot>,
    /// Changes up to this version are sent without delay.
    burst: u64,
    /// Later changes wait until this time, unless they fill a message.
    rows_at: Option<Instant>,
    last_reply_at: Option<Instant>,
}

/// Which rows a sibling requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestedRows {
    /// The rows after the version that it has.
    Missing,
    /// The whole table, because the digests differ.
    All,
}

/// A snapshot being sent.
#[derive(Debug)]
struct OutgoingSnapshot {
    version: u64,
    rows: Vec<Arc<WorkloadRow>>,
    next_row: usize,
    next_part: u32,
}

impl PresenceOutbox {
    /// Starts a new connection with a hello, at the current version. The sibling requests what it
    /// is missing.
    pub(super) fn open(&mut self, own: &LocalTable) {
        *self = Self { up: true, hello: true, sent: own.version, ..Self::default() };
    }

    pub(super) fn close(&mut self) {
        *self = Self::default();
    }

    pub(super) fn is_up(&self) -> bool {
        self.up
    }

    pub(super) fn queue_heartbeat(&mut self) {
        self.heartbeat = true;
    }

    pub(super) fn queue_digest(&mut self) {
        self.digest = true;
    }

    pub(super) fn queue_request(&mut self, rows: RequestedRows) {
        self.request = Some(rows == RequestedRows::All || self.request == Some(true));
    }

    /// Handles a request for `rows`. `have` is the version of the sibling's replica, or 0 if it has
    /// none of this incarnation.
    pub(super) fn handle_request(
        &mut self,
        now: Instant,
        have: u64,
        rows: RequestedRows,
        own: &LocalTable,
        config: &PresenceConfig,
    ) {
        let too_soon = self
            .last_reply_at
            .is_some_and(|last_reply_at| now < last_reply_at + config.request_interval);
        if self.snapshot.is_some() || too_soon || have > own.version {
            return;
        }
        self.last_reply_at = Some(now);
        self.burst = own.version;
        if rows == RequestedRows::All || !own.covers(have) {
            self.start_snapshot(own);
        } else {
            self.sent = have;
        }
    }

    fn start_snapshot(&mut self, own: &LocalTable) {
        let rows = own.rows().cloned().collect();
        self.snapshot =
            Some(OutgoingSnapshot { version: own.version, rows, next_row: 0, next_part: 0 });
    }

    /// When delayed changes become due. `None` if there are none, or if they are already due and
    /// only need polling.
    pub(super) fn next_deadline(&self, now: Instant, own: &LocalTable) -> Option<Instant> {
        let waits = self.up
            && self.snapshot.is_none()
            && own.version > self.sent
            && self.sent >= self.burst;
        self.rows_at.filter(|&at| waits && at > now)
    }

    /// The next message. Rows precede digests and heartbeats, so those never refer to unsent
    /// changes.
    pub(super) fn poll(
        &mut self,
        now: Instant,
        own: &LocalTable,
        replica: &TableReplica,
        config: &PresenceConfig,
    ) -> Option<PresenceMessage> {
        if !self.up {
            return None;
        }
        let incarnation = own.incarnation;
        let version = own.version;
        let digest = own.digest;
        if std::mem::take(&mut self.hello) {
            return Some(PresenceMessage::Hello { incarnation, version, digest });
        }
        if let Some((full, incarnation)) = self.request.take().zip(replica.incarnation()) {
            return Some(PresenceMessage::SnapshotRequest {
                incarnation,
                have: replica.version(),
                full,
            });
        }
        if let Some(message) = self.poll_rows(now, own, config) {
            return Some(message);
        }
        if version > self.sent {
            return None;
        }
        if std::mem::take(&mut self.digest) {
            return Some(PresenceMessage::Digest { incarnation, version, digest });
        }
        std::mem::take(&mut self.heartbeat)
            .then_some(PresenceMessage::Heartbeat { incarnation, version })
    }

    fn poll_rows(
        &mut self,
        now: Instant,
        own: &LocalTable,
        config: &PresenceConfig,
    ) -> Option<PresenceMessage> {
        let max_rows = config.max_rows_per_message.clamp(1, PresenceMessage::MAX_ROWS);
        if self.snapshot.is_none() && !own.covers(self.sent) {
            self.start_snapshot(own);
        }
        let incarnation = own.incarnation;
        if let Some(snapshot) = &mut self.snapshot {
            let version = snapshot.version;
            let part = snapshot.next_part;
            let (rows, last) = snapshot.take_part(max_rows);
            if last {
                self.sent = version;
                self.snapshot = None;
            }
            return Some(PresenceMessage::Snapshot { incarnation, version, part, last, rows });
        }
        let from = self.sent;
        if from >= own.version {
            return None;
        }
        if from >= self.burst {
            let few = own.version.saturating_sub(from) < max_rows as u64;
            if few && self.rows_at.is_some_and(|at| now < at) {
                return None;
            }
            self.burst = own.version;
            self.rows_at = Some(now + config.delta_interval);
        }
        let (changes, to) = own.changes_after(from, max_rows);
        self.sent = to;
        Some(PresenceMessage::Deltas { incarnation, from, to, changes })
    }
}

impl OutgoingSnapshot {
    fn take_part(&mut self, max_rows: usize) -> (Vec<Arc<WorkloadRow>>, bool) {
        let mut bytes = 0;
        let fits = |row: &&Arc<WorkloadRow>| {
            let fits = bytes < PresenceMessage::MAX_BYTES;
            bytes += row.encoded_len();
            fits
        };
        let rows: Vec<_> =
            self.rows.iter().skip(self.next_row).take(max_rows).take_while(fits).cloned().collect();
        self.next_row += rows.len();
        self.next_part = self.next_part.saturating_add(1);
        (rows, self.next_row >= self.rows.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Incarnation;
    use crate::row::tests::row;
    use causeway_model::{NodeId, WorkloadId};
    use std::time::Duration;

    fn drain(
        outbox: &mut PresenceOutbox,
        own: &LocalTable,
        config: &PresenceConfig,
    ) -> Vec<PresenceMessage> {
        let replica = TableReplica::new(NodeId(2));
        let now = Instant::now();
        std::iter::from_fn(|| outbox.poll(now, own, &replica, config)).collect()
    }

    fn kinds(messages: &[PresenceMessage]) -> Vec<&'static str> {
        let kind = |message: &PresenceMessage| match message {
            PresenceMessage::Hello { .. } => "hello",
            PresenceMessage::Deltas { .. } => "deltas",
            PresenceMessage::Digest { .. } => "digest",
            PresenceMessage::SnapshotRequest { .. } => "request",
            PresenceMessage::Snapshot { .. } => "snapshot",
            PresenceMessage::Heartbeat { .. } => "heartbeat",
        };
        messages.iter().map(kind).collect()
    }

    #[test]
    fn rows_are_sent_before_their_digest() {
        let config = PresenceConfig { max_rows_per_message: 2, ..PresenceConfig::default() };
        let mut own = LocalTable::new(Incarnation(1), &config);
        let mut outbox = PresenceOutbox::default();
        own.put(row(1, &[]));
        assert!(drain(&mut outbox, &own, &config).is_empty());
        outbox.open(&own);
        outbox.queue_heartbeat();
        outbox.queue_digest();
        (2..=4).for_each(|w| drop(own.put(row(w, &[]))));
        let sent = drain(&mut outbox, &own, &config);
        assert_eq!(kinds(&sent), ["hello", "deltas", "deltas", "digest", "heartbeat"]);
    }

    #[test]
    fn requests_get_deltas_or_a_snapshot_and_are_rate_limited() {
        let config = PresenceConfig {
            max_rows_per_message: 2,
            max_tombstones: 1,
            ..PresenceConfig::default()
        };
        let mut own = LocalTable::new(Incarnation(1), &config);
        let mut outbox = PresenceOutbox::default();
        let now = Instant::now();
        (1..=5).for_each(|w| drop(own.put(row(w, &[]))));
        outbox.open(&own);
        outbox.poll(now, &own, &TableReplica::new(NodeId(2)), &config);
        outbox.handle_request(now, 2, RequestedRows::Missing, &own, &config);
        assert_eq!(kinds(&drain(&mut outbox, &own, &config)), ["deltas", "deltas"]);
        outbox.handle_request(
            now + Duration::from_millis(199),
            2,
            RequestedRows::Missing,
            &own,
            &config,
        );
        assert!(drain(&mut outbox, &own, &config).is_empty());
        own.remove(WorkloadId(1));
        own.remove(WorkloadId(2));
        outbox.handle_request(
            now + Duration::from_millis(200),
            2,
            RequestedRows::Missing,
            &own,
            &config,
        );
        let sent = drain(&mut outbox, &own, &config);
        assert_eq!(kinds(&sent), ["snapshot", "snapshot"]);
        assert!(matches!(
            sent[1],
            PresenceMessage::Snapshot { part: 1, last: true, version: 7, .. }
        ));
        outbox.handle_request(
            now + Duration::from_millis(400),
            8,
            RequestedRows::Missing,
            &own,
            &config,
        );
        assert!(drain(&mut outbox, &own, &config).is_empty());
    }

    #[test]
    fn a_sibling_far_behind_gets_an_unsolicited_snapshot() {
        let config = PresenceConfig { max_tombstones: 1, ..PresenceConfig::default() };
        let mut own = LocalTable::new(Incarnation(1), &config);
        let mut outbox = PresenceOutbox::default();
        outbox.open(&own);
        for w in 1..=3 {
            own.put(row(w, &[]));
            own.remove(WorkloadId(w));
        }
        assert_eq!(kinds(&drain(&mut outbox, &own, &config)), ["hello", "snapshot"]);
    }

    #[test]
    fn consecutive_changes_are_batched_before_messages_that_refer_to_them() {
        let config = PresenceConfig { max_rows_per_message: 3, ..PresenceConfig::default() };
        let mut own = LocalTable::new(Incarnation(1), &config);
        let mut outbox = PresenceOutbox::default();
        let start = Instant::now();
        let replica = TableReplica::new(NodeId(2));
        outbox.open(&own);
        let poll = |outbox: &mut PresenceOutbox, own: &LocalTable, millis| {
            let now = start + Duration::from_millis(millis);
            let sent: Vec<_> =
                std::iter::from_fn(|| outbox.poll(now, own, &replica, &config)).collect();
            (
                kinds(&sent).join(" "),
                outbox.next_deadline(now, own).map(|at| at.duration_since(start).as_millis()),
            )
        };
        own.put(row(1, &[]));
        assert_eq!(poll(&mut outbox, &own, 0), ("hello deltas".into(), None));
        own.put(row(2, &[]));
        outbox.queue_digest();
        outbox.queue_heartbeat();
        assert_eq!(poll(&mut outbox, &own, 1), (String::new(), Some(10)));
        own.put(row(3, &[]));
        assert_eq!(poll(&mut outbox, &own, 9), (String::new(), Some(10)));
        assert_eq!(poll(&mut outbox, &own, 10), ("deltas digest heartbeat".into(), None));
        (4..=6).for_each(|w| drop(own.put(row(w, &[]))));
        assert_eq!(
            poll(&mut outbox, &own, 11),
            ("deltas".into(), None),
            "a full message does not wait"
        );
    }
}
