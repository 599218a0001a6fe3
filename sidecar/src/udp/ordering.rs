//! Merges a flow's datagrams and capsules in the order in which they were sent. No I/O.
//!
//! A marker among the datagrams tells how many capsules precede the following ones.

use super::outbox::{MAX_BYTES, OVERHEAD, OutboxBudget};
use bytes::Bytes;
use std::collections::VecDeque;

/// A datagram that has overtaken capsules.
#[derive(Debug)]
struct HeldDatagram {
    after_capsules: u64,
    payload: Bytes,
}

/// The position of one flow on its stream, and the datagrams that are ahead of it.
#[derive(Debug)]
pub(super) struct ReorderBuffer {
    /// The highest count of capsules in a marker.
    announced: u64,
    delivered: u64,
    held: VecDeque<HeldDatagram>,
    /// The size of `held`, including overhead.
    bytes: usize,
    budget: OutboxBudget,
}

impl ReorderBuffer {
    pub(super) fn new(budget: &OutboxBudget) -> Self {
        Self { announced: 0, delivered: 0, held: VecDeque::new(), bytes: 0, budget: budget.clone() }
    }

    /// Starts over for another stream.
    pub(super) fn restart(&mut self) {
        *self = Self::new(&self.budget);
    }

    pub(super) fn handle_marker(&mut self, capsules: u64) {
        self.announced = self.announced.max(capsules);
    }

    /// Whether the marker of the next capsule has arrived, and so the datagrams before it.
    pub(super) fn is_capsule_due(&self) -> bool {
        self.announced > self.delivered
    }

    /// Delivers a datagram, or keeps it until its turn. Without room, order yields to delivery.
    pub(super) fn handle_datagram(&mut self, payload: &[u8], deliver: impl FnOnce(&[u8])) {
        let size = payload.len() + OVERHEAD;
        let is_held = self.is_capsule_due()
            && self.bytes + size <= MAX_BYTES
            && self.budget.try_reserve(size);
        if !is_held {
            return deliver(payload);
        }
        self.bytes += size;
        // a copy, because the original keeps a whole receive buffer alive
        let payload = Bytes::copy_from_slice(payload);
        self.held.push_back(HeldDatagram { after_capsules: self.announced, payload });
    }

    /// Delivers a capsule's payload, and the datagrams that have waited for it.
    pub(super) fn handle_capsule(&mut self, payload: &[u8], mut deliver: impl FnMut(&[u8])) {
        deliver(payload);
        self.delivered += 1;
        while let Some(next) = self.held.pop_front_if(|held| held.after_capsules <= self.delivered)
        {
            let size = next.payload.len() + OVERHEAD;
            self.bytes -= size;
            self.budget.release(size);
            deliver(&next.payload);
        }
    }
}

impl Drop for ReorderBuffer {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datagrams_wait_for_the_capsules_before_them_and_for_no_others() {
        let mut buffer = ReorderBuffer::new(&OutboxBudget::default());
        let mut seen = Vec::new();
        buffer.handle_datagram(&[0], |payload| seen.push(payload[0]));
        for (capsules, datagram) in [(1, 2), (3, 5)] {
            buffer.handle_marker(capsules);
            buffer.handle_datagram(&[datagram], |payload| seen.push(payload[0]));
        }
        for capsule in [1, 3, 4] {
            buffer.handle_capsule(&[capsule], |payload| seen.push(payload[0]));
        }
        buffer.handle_datagram(&[6], |payload| seen.push(payload[0]));
        assert_eq!(seen, [0, 1, 2, 3, 4, 5, 6]);
    }

    #[test]
    fn a_marker_without_capsules_holds_a_bounded_amount() {
        let budget = OutboxBudget::default();
        let mut buffer = ReorderBuffer::new(&budget);
        buffer.handle_marker(u64::MAX);
        let mut delivered = 0;
        for _ in 0..2000 {
            buffer.handle_datagram(&[0; 1024 - OVERHEAD], |_| delivered += 1);
        }
        assert_eq!((budget.used(), delivered), (MAX_BYTES, 2000 - 1024));
        buffer.restart();
        assert_eq!(budget.used(), 0);
    }
}
