//! Tracks which links are active, and wakes the threads and tasks that sleep while none is.

use rustix::event::{EventfdFlags, eventfd};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// The time between probes on the paths of an idle link. NAT mappings last at least 30 s.
pub(super) const IDLE_PROBE_SECS: u8 = 5;
/// How long an event counts as recent. Path selection needs eight probes to give up a path.
const RECENT_MS: u64 = 3_000;

/// Whether something has happened recently, by the forwarder's clock.
#[derive(Debug, Default)]
pub(super) struct RecentEvent {
    until_ms: AtomicU64,
}

impl RecentEvent {
    /// Returns whether this is the first after a pause.
    pub(super) fn record(&self, now_ms: u64) -> bool {
        self.until_ms.fetch_max(now_ms + RECENT_MS, Relaxed) <= now_ms
    }

    pub(super) fn is_recent(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms.load(Relaxed)
    }
}

/// What keeps a link from being idle.
#[derive(Debug, Default)]
pub(super) struct LinkActivity {
    pub(super) traffic: RecentEvent,
    /// The traffic that counts during an overload.
    pub(super) long_burst: RecentEvent,
    /// Traffic, or a change or fault of a path.
    pub(super) any: RecentEvent,
    pub(super) was_used: AtomicBool,
}

/// Ends a forwarder thread's wait for packets.
#[derive(Debug)]
pub(super) struct ThreadWaker(OwnedFd);

impl ThreadWaker {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?))
    }

    pub(super) fn wake(&self) {
        // fails only if the counter is at its maximum, and so already signaled
        let _ = rustix::io::write(&self.0, &1u64.to_ne_bytes());
    }

    /// Call before looking for the work.
    pub(super) fn clear(&self) {
        // fails only if it was not signaled
        let _ = rustix::io::read(&self.0, &mut [0; 8]);
    }
}

impl AsFd for ThreadWaker {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
