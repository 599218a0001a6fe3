//! Grows a connection's receive windows to the bandwidth-delay product of a distant sender, and
//! shrinks them near the memory limit.
//!
//! Pings measure the round trip, and the readers of the bodies give the rate. HTTP/2 cannot take
//! back a connection's credit, so its part of the budget is reserved until it closes.

use super::limits::{APPLICATION_WINDOW, restricted_window};
use causeway_runtime::memory;
use h2::{FlowControl, Ping, PingPong, StreamId};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Instant;

/// A stream's window covers this many round trips, because h2 returns credit in large steps.
const ROUND_TRIPS: u128 = 4;
/// A closer sender needs no larger window.
const MIN_RTT: Duration = Duration::from_millis(2);
const MAX_RESERVATION: u32 = 64 << 20;
/// Streams that stall in turn keep the windows they had. For 100, that adds up to this many.
const STALLED_RESERVATIONS: u32 = 4;
/// Measurements start after this much data.
const FIRST_PING_BYTES: u64 = 128 << 10;
/// gRPC servers close a connection with many pings.
const PINGS: u8 = 2;
/// Windows are restricted if those of all bodies exceed the memory limit divided by this.
const RESTRICTION_DIVISOR: u64 = 6;

/// The bodies that all connections receive, if there is a memory limit.
static OPEN_BODIES: AtomicU64 = AtomicU64::new(0);

/// What all connections may still reserve: an eighth of the memory limit, and at most 256 MiB.
static BUDGET: LazyLock<Mutex<u32>> = LazyLock::new(|| {
    let share = memory::limit().and_then(|limit| u32::try_from(limit / 8).ok());
    Mutex::new(share.unwrap_or(u32::MAX).min(256 << 20))
});

/// The bodies that one connection receives. Returning their credit wakes its tuner.
#[derive(Debug, Default)]
pub(super) struct RecvWindowUsage {
    open: AtomicU32,
    pub(super) read_bytes: AtomicU64,
    /// Those that have used a good part of the smallest window.
    pub(super) large: Mutex<HashMap<StreamId, FlowControl>>,
}

impl RecvWindowUsage {
    pub(super) fn on_open(&self) {
        self.open.fetch_add(1, Relaxed);
        if memory::limit().is_some() {
            OPEN_BODIES.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn on_close(&self) {
        self.open.fetch_sub(1, Relaxed);
        if memory::limit().is_some() {
            OPEN_BODIES.fetch_sub(1, Relaxed);
        }
    }
}

/// The stream window for a new connection.
pub(super) fn first_window() -> u32 {
    if needs_restriction() { restricted_window() } else { *APPLICATION_WINDOW }
}

fn needs_restriction() -> bool {
    windows_exceed(RESTRICTION_DIVISOR) || memory::is_critical()
}

/// Whether ordinary windows for all bodies would exceed the memory limit divided by `divisor`.
fn windows_exceed(divisor: u64) -> bool {
    let bytes = OPEN_BODIES.load(Relaxed) * u64::from(*APPLICATION_WINDOW);
    memory::limit().is_some_and(|limit| bytes > limit / divisor)
}

/// The windows that a connection should have, in bytes.
pub(super) struct TunedWindows {
    pub(super) stream: u32,
    pub(super) connection_increase: u32,
}

/// Sizes the receive windows of one connection.
pub(super) struct WindowTuner {
    bodies: Arc<RecvWindowUsage>,
    pings: Option<PingPong>,
    pings_left: u8,
    ping_sent_at: Option<Instant>,
    min_rtt: Option<Duration>,
    /// When the current sample of the rate began, and the bytes read until then.
    sample: (Instant, u64),
    reserved: u32,
    window: u32,
    /// The last settings have made the window smaller.
    has_shrunk: bool,
    /// Its streams have the smallest window, until there is ample memory again.
    is_restricted: bool,
}

impl WindowTuner {
    pub(super) fn new(bodies: Arc<RecvWindowUsage>, pings: Option<PingPong>, window: u32) -> Self {
        Self {
            bodies,
            pings,
            pings_left: PINGS,
            ping_sent_at: None,
            min_rtt: None,
            sample: (Instant::now(), 0),
            reserved: 0,
            window,
            has_shrunk: window < *APPLICATION_WINDOW,
            is_restricted: window < *APPLICATION_WINDOW,
        }
    }

    /// Call it after each poll of the connection. `apply` fails while earlier settings are
    /// unacknowledged.
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        apply: impl FnOnce(TunedWindows) -> Result<(), h2::Error>,
    ) {
        let read = self.bodies.read_bytes.load(Relaxed);
        if read >= FIRST_PING_BYTES {
            self.measure_rtt(cx);
        }
        if let Some(rtt) = self.min_rtt.filter(|rtt| *rtt >= MIN_RTT) {
            self.measure_rate(read, rtt);
        }
        let stream = self.stream_window();
        let windows =
            TunedWindows { stream, connection_increase: STALLED_RESERVATIONS * self.reserved };
        if (stream != self.window || self.has_shrunk) && apply(windows).is_ok() {
            if self.has_shrunk {
                self.announce_credit();
            }
            self.has_shrunk = stream < self.window;
            self.window = stream;
            cx.waker().wake_by_ref();
        }
    }

    fn stream_window(&mut self) -> u32 {
        if needs_restriction() {
            self.is_restricted = true;
        } else if self.is_restricted && !memory::is_short() {
            self.is_restricted = windows_exceed(2 * RESTRICTION_DIVISOR);
        }
        let increase = self.reserved / self.shares();
        match self.is_restricted {
            true if memory::is_critical() => restricted_window(),
            true => restricted_window() + increase,
            false => *APPLICATION_WINDOW + increase,
        }
    }

    /// h2 holds back credit that is small for the window, and does not check again when the window
    /// shrinks. The sender could be left without any.
    fn announce_credit(&self) {
        for flow in self.bodies.large.lock().values_mut() {
            // Fails only if more is released than was received.
            let _ = flow.release_capacity(0);
        }
    }

    /// Into how many parts the reservation is divided. It changes rarely as streams come and go.
    fn shares(&self) -> u32 {
        self.bodies.open.load(Relaxed).max(2).next_power_of_two()
    }

    fn measure_rtt(&mut self, cx: &mut Context<'_>) {
        let Some(pings) = &mut self.pings else { return };
        if let Some(sent_at) = self.ping_sent_at {
            let Poll::Ready(Ok(_)) = pings.poll_pong(cx) else { return };
            self.ping_sent_at = None;
            self.min_rtt = Some(sent_at.elapsed().min(self.min_rtt.unwrap_or(Duration::MAX)));
        }
        if self.pings_left > 0 && pings.send_ping(Ping::opaque()).is_ok() {
            self.pings_left -= 1;
            self.ping_sent_at = Some(Instant::now());
        }
    }

    fn measure_rate(&mut self, read: u64, rtt: Duration) {
        let (began, read_before) = self.sample;
        let elapsed = began.elapsed();
        if elapsed < rtt {
            return;
        }
        self.sample = (Instant::now(), read);
        let per_rtt = u128::from(read - read_before) * rtt.as_micros() / elapsed.as_micros();
        let base = if self.is_restricted { restricted_window() } else { *APPLICATION_WINDOW };
        let increase = (ROUND_TRIPS * per_rtt).saturating_sub(base.into());
        let wanted = u32::try_from(increase * u128::from(self.shares())).unwrap_or(u32::MAX);
        let missing = wanted.min(MAX_RESERVATION).saturating_sub(self.reserved);
        if missing > 0 && !memory::is_short() {
            let mut free = BUDGET.lock();
            // a connection leaves as much as it has
            let granted = missing.min(free.saturating_sub(self.reserved) / 2);
            *free -= granted;
            self.reserved += granted;
        }
    }
}

impl Drop for WindowTuner {
    fn drop(&mut self) {
        if self.reserved > 0 {
            *BUDGET.lock() += self.reserved;
        }
    }
}

#[cfg(test)]
mod tests;
