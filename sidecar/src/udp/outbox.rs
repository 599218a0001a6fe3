//! The queue of payloads for a flow's stream: all of them until the flow is accepted, then only
//! oversized ones.
//!
//! Until acceptance, sent payloads are kept for replay to another endpoint. That can duplicate
//! them, which UDP applications tolerate.

use bytes::{Bytes, BytesMut};
use causeway_wire::datagram::{Capsule, put_capsule};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use tokio::sync::Notify;

/// Maximum queued payloads per flow: 200 ms at 5,000 per second, enough to open a flow over any
/// WAN.
const MAX_PAYLOADS: usize = 1024;
/// Maximum queued bytes per flow.
pub(super) const MAX_BYTES: usize = 1 << 20;
/// Maximum queued bytes of all flows in one direction.
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// Approximate memory overhead per payload.
pub(super) const OVERHEAD: usize = 64;
/// A batch of capsules is closed at this size.
const MAX_BATCH_BYTES: usize = 64 << 10;

/// The memory budget of all queues in one direction. Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct OutboxBudget(Arc<AtomicUsize>);

impl OutboxBudget {
    pub(super) fn try_reserve(&self, bytes: usize) -> bool {
        let more = |used: usize| used.checked_add(bytes).filter(|used| *used <= MAX_TOTAL_BYTES);
        self.0.try_update(Relaxed, Relaxed, more).is_ok()
    }

    pub(super) fn release(&self, bytes: usize) {
        self.0.fetch_sub(bytes, Relaxed);
    }

    #[cfg(test)]
    pub(crate) fn used(&self) -> usize {
        self.0.load(Relaxed)
    }
}

#[derive(Debug)]
struct OutboxQueue {
    payloads: VecDeque<Capsule>,
    /// Total size, including overhead.
    bytes: usize,
    /// The number of payloads sent and kept for replay.
    sent: usize,
    /// Whether sent payloads are kept.
    retains: bool,
}

/// What happens to a queued payload once it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SentPayloads {
    /// It can be [replayed](FlowOutbox::rewind) until the flow is [accepted](FlowOutbox::accept).
    Retain,
    Discard,
}

/// The payloads queued for one flow's stream.
#[derive(Debug)]
pub(crate) struct FlowOutbox {
    queue: Mutex<OutboxQueue>,
    /// The number of payloads ever queued.
    count: AtomicU64,
    wake: Notify,
    budget: OutboxBudget,
}

impl FlowOutbox {
    /// Creates an empty queue.
    pub(crate) fn new(budget: &OutboxBudget, sent: SentPayloads) -> Self {
        let retains = sent == SentPayloads::Retain;
        let queue = OutboxQueue { payloads: VecDeque::new(), bytes: 0, sent: 0, retains };
        Self {
            queue: Mutex::new(queue),
            count: AtomicU64::new(0),
            wake: Notify::new(),
            budget: budget.clone(),
        }
    }

    /// Queues a payload. Returns `false` if the queue or the budget is full.
    pub(crate) fn push(&self, capsule: Capsule) -> bool {
        let size = capsule.payload.len() + OVERHEAD;
        let mut queue = self.queue.lock();
        let fits = queue.payloads.len() < MAX_PAYLOADS && queue.bytes + size <= MAX_BYTES;
        if !fits || !self.budget.try_reserve(size) {
            return false;
        }
        queue.bytes += size;
        queue.payloads.push_back(capsule);
        self.count.fetch_add(1, Relaxed);
        drop(queue);
        self.wake.notify_one();
        true
    }

    /// The number of payloads that the stream will have carried once the queue is empty.
    pub(super) fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    /// Encodes the next batch of payloads as capsules; empty if none is queued.
    pub(crate) fn capsules(&self) -> Bytes {
        let mut out = BytesMut::new();
        let mut queue = self.queue.lock();
        while out.len() < MAX_BATCH_BYTES
            && let Some(capsule) = queue.next(&self.budget)
        {
            // payloads come from a socket, so they always fit a capsule
            let _ = put_capsule(&mut out, &capsule);
        }
        out.freeze()
    }

    /// Waits until new payloads may be queued. Supports only one waiter.
    pub(crate) async fn wait(&self) {
        self.wake.notified().await;
    }

    /// Replays the retained payloads.
    pub(crate) fn rewind(&self) {
        self.queue.lock().sent = 0;
    }

    /// Stops retaining payloads and drops those already sent. Runs `then` under the lock.
    pub(crate) fn accept(&self, then: impl FnOnce()) {
        let mut queue = self.queue.lock();
        queue.retains = false;
        while queue.sent > 0 {
            queue.sent -= 1;
            queue.pop(&self.budget);
        }
        then();
    }

    /// Drops all payloads.
    pub(crate) fn clear(&self) {
        let mut queue = self.queue.lock();
        self.budget.release(queue.bytes);
        *queue =
            OutboxQueue { payloads: VecDeque::new(), bytes: 0, sent: 0, retains: queue.retains };
    }
}

impl OutboxQueue {
    fn next(&mut self, budget: &OutboxBudget) -> Option<Capsule> {
        if !self.retains {
            return self.pop(budget);
        }
        let capsule = self.payloads.get(self.sent)?.clone();
        self.sent += 1;
        Some(capsule)
    }

    fn pop(&mut self, budget: &OutboxBudget) -> Option<Capsule> {
        let capsule = self.payloads.pop_front()?;
        let size = capsule.payload.len() + OVERHEAD;
        self.bytes -= size;
        budget.release(size);
        Some(capsule)
    }
}

impl Drop for FlowOutbox {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::datagram::CapsuleDecoder;

    fn plain(payload: &[u8]) -> Capsule {
        Capsule { payload: Bytes::copy_from_slice(payload), is_marked: false }
    }

    fn sent(outbox: &FlowOutbox) -> Vec<Bytes> {
        let mut decoder = CapsuleDecoder::new();
        decoder.push(&outbox.capsules());
        std::iter::from_fn(|| decoder.next_capsule().unwrap()).map(|one| one.payload).collect()
    }

    #[test]
    fn sent_payloads_are_replayed_until_accepted() {
        let budget = OutboxBudget::default();
        let outbox = FlowOutbox::new(&budget, SentPayloads::Retain);
        assert!(outbox.push(plain(b"one")) && outbox.push(plain(b"two")));
        assert_eq!(sent(&outbox), ["one", "two"]);
        assert!(outbox.push(plain(b"three")));
        assert_eq!(sent(&outbox), ["three"]);
        outbox.rewind();
        assert_eq!(sent(&outbox), ["one", "two", "three"]);
        assert!(outbox.push(plain(b"four")));
        let mut ran = false;
        outbox.accept(|| ran = true);
        assert!(ran);
        assert_eq!(budget.used(), 4 + OVERHEAD);
        assert_eq!(sent(&outbox), ["four"]);
        outbox.rewind();
        assert!(sent(&outbox).is_empty());
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn the_queue_is_bounded_per_flow_and_in_total() {
        let budget = OutboxBudget::default();
        let small = FlowOutbox::new(&budget, SentPayloads::Discard);
        let fit = (0..).take_while(|_| small.push(plain(b""))).count();
        assert_eq!(fit, MAX_PAYLOADS);
        drop(small);
        assert_eq!(budget.used(), 0);
        let payload = vec![0; 65_507];
        let mut flows: Vec<FlowOutbox> =
            (0..70).map(|_| FlowOutbox::new(&budget, SentPayloads::Retain)).collect();
        for flow in &flows {
            while flow.push(plain(&payload)) {}
            assert!(flow.queue.lock().bytes <= MAX_BYTES);
        }
        assert!(budget.used() <= MAX_TOTAL_BYTES);
        assert!(!flows[69].push(plain(&payload)), "all may take no more");
        flows.truncate(60);
        flows[0].clear();
        assert!(flows[0].push(plain(&payload)));
    }
}
