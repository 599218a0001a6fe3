//! Reads the application's sockets in small parts near the memory limit, and slowly at it.
//!
//! Not reading at all would also hold back the window updates and resets that free memory.

use super::cgroup;
use super::pressure::{count_allocation, excess_percent, is_critical};
use rustix::io::ioctl_fionread;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::time::{Sleep, sleep};

const CRITICAL_READ_BYTES: usize = 4 << 10;
/// The sockets of each group share 8 MB/s at first. Each further percent of the limit halves that.
const TIME_PER_BYTE: Duration = Duration::from_nanos(125);
const MAX_HALVINGS: u64 = 8;
/// The rate doubles again after the limit divided by this has been read without any growth.
const RECOVERY_DIVISOR: u64 = 50;
/// How often a waiting socket checks, and how far reads may be ahead of their rate.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// A socket with this much unread, or in its last read, probably carries a transfer.
const BULK_READ_BYTES: usize = 2 << 10;

/// The time until which past reads have used up the rate. Short messages have their own, so that
/// they do not wait behind transfers.
static BULK_USED_UNTIL: Mutex<Option<Instant>> = Mutex::new(None);
static SHORT_USED_UNTIL: Mutex<Option<Instant>> = Mutex::new(None);

static SLOWDOWN: Mutex<ReadRateController> =
    Mutex::new(ReadRateController { excess: 0, steady_bytes: 0 });

/// Keeps reads slow only while they make the memory grow. Full sockets stay full at any rate.
struct ReadRateController {
    /// The highest recent excess, in percent of the limit.
    excess: u64,
    /// What has been read since it last rose.
    steady_bytes: u64,
}

impl ReadRateController {
    /// Returns how often the rate is halved for this read.
    fn record_read(&mut self, bytes: u64, excess: u64, limit: u64) -> u64 {
        self.steady_bytes = if excess > self.excess { 0 } else { self.steady_bytes + bytes };
        // rounding makes a steady value vary by one
        self.excess = self.excess.clamp(excess, excess + 1);
        let doublings = self.steady_bytes / (limit / RECOVERY_DIVISOR).max(1);
        excess.min(MAX_HALVINGS).saturating_sub(doublings)
    }
}

/// The bytes that wait in the receive buffer of `socket`.
pub fn unread_bytes<S: AsFd>(socket: &S) -> usize {
    ioctl_fionread(socket).map_or(0, |bytes| usize::try_from(bytes).unwrap_or(usize::MAX))
}

/// Whether transfers were paced in the last `period`, so that a pause may not be their sender's.
pub fn was_pacing_within(period: Duration) -> bool {
    let until = *BULK_USED_UNTIL.lock().unwrap_or_else(PoisonError::into_inner);
    until.is_some_and(|until| until.elapsed() < period)
}

/// Paces the reads of one socket.
#[derive(Debug, Default)]
pub struct ReadPacer {
    timer: Option<Pin<Box<Sleep>>>,
    is_bulk: bool,
}

impl ReadPacer {
    /// Waits until a socket with `unread` bytes may be read, and returns the most bytes to read.
    pub fn poll_turn(&mut self, cx: &mut Context<'_>, unread: impl Fn() -> usize) -> Poll<usize> {
        while excess_percent().is_some() {
            self.is_bulk = self.is_bulk || unread() >= BULK_READ_BYTES;
            if *self.used_until() <= Some(Instant::now() + CHECK_INTERVAL) {
                break;
            }
            let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(CHECK_INTERVAL)));
            ready!(timer.as_mut().poll(cx));
            self.timer = None;
        }
        self.timer = None;
        Poll::Ready(if is_critical() { CRITICAL_READ_BYTES } else { usize::MAX })
    }

    /// Records a read of `bytes`.
    pub fn on_read(&mut self, bytes: usize) {
        count_allocation(bytes as u64);
        if let Some(excess) = excess_percent() {
            let time = TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX);
            let limit = cgroup::limit().unwrap_or(0);
            let mut slowdown = SLOWDOWN.lock().unwrap_or_else(PoisonError::into_inner);
            let halvings = slowdown.record_read(bytes as u64, excess, limit);
            let mut until = self.used_until();
            let start = (*until).max(Some(Instant::now()));
            *until = start.map(|start| start + time * (1 << halvings));
        }
        self.is_bulk = bytes >= BULK_READ_BYTES;
    }

    fn used_until(&self) -> MutexGuard<'static, Option<Instant>> {
        let until = if self.is_bulk { &BULK_USED_UNTIL } else { &SHORT_USED_UNTIL };
        until.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_recovers_until_the_memory_grows_again() {
        let mut slowdown = ReadRateController { excess: 0, steady_bytes: 0 };
        let halvings = [4, 4, 3, 4, 4, 5, 1, 3].map(|excess| slowdown.record_read(2, excess, 100));
        assert_eq!(halvings, [4, 3, 1, 1, 0, 5, 0, 3]);
    }
}
