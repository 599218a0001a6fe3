//! One peer gateway: its connections and the copy of its exports.

use crate::IDLE_TIMEOUT;
use crate::import::{ImportRules, Importer};
use causeway_model::{Epoch, Revision};
use std::time::{Duration, Instant};

/// How long a disconnected gateway's copy is kept, so that a new connection can resume from it.
const RETENTION: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) struct ImportSource {
    pub(super) importer: Importer,
    connections: usize,
    closed_at: Instant,
}

impl ImportSource {
    pub(super) fn new(now: Instant, rules: ImportRules) -> Self {
        Self { importer: Importer::new(rules), connections: 0, closed_at: now }
    }

    pub(super) fn open(&mut self) -> Option<(Epoch, Revision)> {
        self.connections += 1;
        self.importer.handle_open();
        self.importer.have()
    }

    /// Counts a connection as closed. Returns false if none was open.
    pub(super) fn close(&mut self, now: Instant) -> bool {
        self.closed_at = now;
        let open = self.is_open();
        self.connections = self.connections.saturating_sub(1);
        open
    }

    pub(super) fn is_open(&self) -> bool {
        self.connections > 0
    }

    pub(super) fn closed_at(&self) -> Instant {
        self.closed_at
    }

    /// Clears the copy but keeps the connection count.
    pub(super) fn reset(&mut self, rules: ImportRules) {
        self.importer = Importer::new(rules);
    }

    /// When the copy stops counting as current, unless it is confirmed again.
    pub(super) fn active_until(&self) -> Option<Instant> {
        self.importer.confirmed().map(|at| at + IDLE_TIMEOUT)
    }

    pub(super) fn is_active(&self, now: Instant) -> bool {
        self.is_open() && self.active_until().is_some_and(|until| now < until)
    }

    pub(super) fn is_expired(&self, now: Instant) -> bool {
        !self.is_open() && now.saturating_duration_since(self.closed_at) >= RETENTION
    }

    /// The next timeout. An `active` gateway does not expire.
    pub(super) fn poll_timeout(&self, active: bool) -> Option<Instant> {
        let forget = (!self.is_open() && !active).then(|| self.closed_at + RETENTION);
        self.importer.poll_timeout().into_iter().chain(forget).min()
    }
}
