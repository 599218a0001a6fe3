//! Tells a fault of the endpoint from the bad requests of one or two callers.

/// The caller identities of the latest failures, newest first.
#[derive(Debug, Default)]
pub(super) struct AffectedCallers([Option<u64>; 4]);

impl AffectedCallers {
    pub(super) fn record(&mut self, caller: u64) {
        self.0.rotate_right(1);
        self.0[0] = Some(caller);
    }

    /// Whether the failures have hit the identity `caller`, or at least three others.
    pub(super) fn may_include(&self, caller: u64) -> bool {
        let is_new = |at: &usize| self.0[*at].is_some() && !self.0[..*at].contains(&self.0[*at]);
        self.0.contains(&Some(caller)) || (0..self.0.len()).filter(is_new).count() >= 3
    }
}
