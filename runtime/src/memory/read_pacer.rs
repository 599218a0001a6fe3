//! Reads the application's sockets in small parts near the memory limit, and slowly at it.
//!
//! Not reading at all would also hold back the window updates and resets that free memory.

use super::pressure::{count_allocation, excess_percent, is_critical};
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use tokio::time::{Sleep, sleep};

const CRITICAL_READ_BYTES: usize = 4 << 10;
/// All sockets share 8 MB/s at first. Each further percent of the limit halves that.
const TIME_PER_BYTE: Duration = Duration::from_nanos(125);
const MAX_HALVINGS: u64 = 8;
/// How often a waiting socket checks, and how far reads may be ahead of their rate.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The time until which past reads have used up the rate.
static USED_UNTIL: Mutex<Option<Instant>> = Mutex::new(None);

/// Paces the reads of one socket.
#[derive(Debug, Default)]
pub struct ReadPacer(Option<Pin<Box<Sleep>>>);

impl ReadPacer {
    /// Waits until the socket may be read, and returns the most bytes to read.
    pub fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<usize> {
        while excess_percent().is_some() && is_ahead_of_rate() {
            let timer = self.0.get_or_insert_with(|| Box::pin(sleep(CHECK_INTERVAL)));
            ready!(timer.as_mut().poll(cx));
            self.0 = None;
        }
        self.0 = None;
        Poll::Ready(if is_critical() { CRITICAL_READ_BYTES } else { usize::MAX })
    }

    /// Records a read of `bytes`.
    pub fn on_read(bytes: usize) {
        count_allocation(bytes as u64);
        let Some(excess) = excess_percent() else { return };
        let time = TIME_PER_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX);
        let mut until = USED_UNTIL.lock().unwrap_or_else(PoisonError::into_inner);
        let start = (*until).max(Some(Instant::now()));
        *until = start.map(|start| start + time * (1 << excess.min(MAX_HALVINGS)));
    }
}

fn is_ahead_of_rate() -> bool {
    let until = *USED_UNTIL.lock().unwrap_or_else(PoisonError::into_inner);
    until > Some(Instant::now() + CHECK_INTERVAL)
}
