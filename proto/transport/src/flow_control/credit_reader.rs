//! The receiving end of a stream's credit: a window that follows the reader's rate.

use super::budget::WindowReservation;
use super::{FREE_STRIPES, FlowControl};
use causeway_runtime::memory;
use causeway_wire::data::{INITIAL_CREDIT, StreamCredit};
use quinn::StreamId;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Every stream has this window, without a budget.
const MIN_WINDOW: u64 = 16 << 10;
/// A slow reader has only this near the memory limit.
const CRITICAL_WINDOW: u64 = 4 << 10;
/// Every reader has only this at the limit.
const EXHAUSTED_WINDOW: u64 = 1 << 10;
/// The window is what was read in about this many round trips, or in the shortest period.
const ROUND_TRIPS: u32 = 6;
const MIN_PERIOD: Duration = Duration::from_millis(20);
/// The second half of the budget is for readers that take more in this time than one burst.
const SUSTAINED_PERIOD: Duration = Duration::from_secs(2);
const SOCKET_BURST: u64 = 128 << 10;
/// A steady reader also gets about a second's data, so that it needs few messages. That is at most
/// this much per stream, and per connection.
const MAX_STEADY_WINDOW: u64 = 256 << 10;
const MAX_STEADY_WINDOWS: u64 = 1 << 20;
/// Leaves the limit to the stream's QUIC window, or to its stripes.
const UNLIMITED: u64 = u64::MAX;

/// Values of [`GrantedCredit::waiting_at`] that are no offset.
const NOT_WAITING: u64 = u64::MAX;
const WITHDRAWN: u64 = u64::MAX - 1;

/// The connection's state of a stream's credit.
#[derive(Debug)]
pub(super) struct GrantedCredit {
    limit: u64,
    /// Data up to this offset may be buffered, also if the window has shrunk since.
    reserved_until: u64,
    reservation: WindowReservation,
    granted_at: Instant,
    /// The offset at which the reader waits for data.
    waiting_at: Arc<AtomicU64>,
}

impl GrantedCredit {
    pub(super) fn reserved(&self) -> u64 {
        self.reservation.bytes()
    }

    /// Returns a lower limit if the writer has not used the window for `timeout`. A stalled reader
    /// keeps its reservation, because its window is full.
    pub(super) fn withdraw_if_idle(&mut self, now: Instant, timeout: Duration) -> Option<u64> {
        if self.reserved() == 0 || now < self.granted_at + timeout {
            return None;
        }
        let withdraw = |offset| (offset < WITHDRAWN).then_some(WITHDRAWN);
        let offset = self.waiting_at.try_update(Relaxed, Relaxed, withdraw).ok()?;
        self.limit = offset + INITIAL_CREDIT;
        self.reserved_until = offset;
        self.reservation.set(0);
        Some(self.limit)
    }
}

/// The part of a receiving stream that exists once its initial credit has been read.
#[derive(Debug)]
pub(crate) struct CreditReader {
    flow_control: Arc<FlowControl>,
    stream: u64,
    /// The offsets of the last and the next grant.
    last_grant: u64,
    next_grant: u64,
    /// The bytes read in the window's period, and in [`SUSTAINED_PERIOD`].
    recent: u64,
    sustained: u64,
    waiting_at: Arc<AtomicU64>,
}

impl CreditReader {
    pub(crate) fn new(flow_control: &Arc<FlowControl>, id: StreamId) -> Self {
        Self {
            flow_control: Arc::clone(flow_control),
            stream: id.into(),
            last_grant: 0,
            next_grant: 0,
            recent: 0,
            sustained: 0,
            waiting_at: Arc::new(NOT_WAITING.into()),
        }
    }

    /// Records that the data at `offset` has not arrived.
    pub(crate) fn on_wait(&self, offset: u64) {
        // fails if it was waiting already
        let _ = self.waiting_at.compare_exchange(NOT_WAITING, offset, Relaxed, Relaxed);
    }

    /// Records that the data up to `offset` has been read.
    pub(crate) fn on_read(&mut self, offset: u64) {
        if self.waiting_at.swap(NOT_WAITING, Relaxed) == WITHDRAWN || offset >= self.next_grant {
            self.grant(offset, Instant::now());
        }
    }

    /// Wakes the writer, which then sees that the stream is stopped.
    pub(crate) fn on_stop(self) {
        let message = self.flow_control.credit_message(self.stream, UNLIMITED);
        self.flow_control.send(&mut self.flow_control.lock(), message);
    }

    fn grant(&mut self, offset: u64, now: Instant) {
        let flow_control = &self.flow_control;
        let period = MIN_PERIOD.max(flow_control.connection.rtt() * ROUND_TRIPS);
        let is_critical = memory::is_critical();
        let is_exhausted = is_critical && memory::is_exhausted();
        let state = &mut *flow_control.lock();
        let streams = state.granted.len().max(1) as u64;
        let credit = state.granted.entry(self.stream).or_insert_with(|| GrantedCredit {
            limit: INITIAL_CREDIT,
            reserved_until: 0,
            reservation: flow_control.budget.for_credit(),
            granted_at: now,
            waiting_at: Arc::clone(&self.waiting_at),
        });
        let elapsed = now.saturating_duration_since(std::mem::replace(&mut credit.granted_at, now));
        let read = offset - std::mem::replace(&mut self.last_grant, offset);
        self.recent = decay(self.recent, elapsed, period) + read;
        self.sustained = decay(self.sustained, elapsed, SUSTAINED_PERIOD) + read;

        let proven = self.sustained.saturating_sub(SOCKET_BURST) / 4;
        let reservation = &mut credit.reservation;
        let share = reservation.fair_share().min(proven).max(reservation.restricted_share());
        let most = flow_control.stream_window.max(FREE_STRIPES * flow_control.stripe_size);
        let steady = (self.sustained / 2).min(MAX_STEADY_WINDOW).min(MAX_STEADY_WINDOWS / streams);
        let mut window = self.recent.max(steady).clamp(MIN_WINDOW, MIN_WINDOW + share).min(most);
        if is_exhausted {
            window = EXHAUSTED_WINDOW;
        } else if is_critical {
            window = window.min(CRITICAL_WINDOW + proven / 4);
        }
        self.next_grant = offset + window / if elapsed > period { 2 } else { 4 };
        credit.reserved_until = credit.reserved_until.max(offset + window);
        state.granted_bytes -= reservation.bytes();
        reservation.set(credit.reserved_until.saturating_sub(offset + MIN_WINDOW));
        state.granted_bytes += reservation.bytes();

        let limit = if window == most { UNLIMITED } else { credit.reserved_until };
        if std::mem::replace(&mut credit.limit, limit) != limit {
            flow_control.send(state, flow_control.credit_message(self.stream, limit));
            flow_control.apply_receive_window(state);
            flow_control.review_due.notify_one();
        }
    }
}

impl Drop for CreditReader {
    fn drop(&mut self) {
        let state = &mut *self.flow_control.lock();
        if let Some(credit) = state.granted.remove(&self.stream) {
            state.granted_bytes -= credit.reserved();
        }
    }
}

impl FlowControl {
    pub(super) fn credit_message(&self, stream: u64, limit: u64) -> StreamCredit {
        StreamCredit {
            stream,
            limit,
            stripe_size: self.stripe_size,
            is_strict: memory::is_critical(),
        }
    }
}

/// What remains of `bytes` after `elapsed` in a moving sum over `period`.
fn decay(bytes: u64, elapsed: Duration, period: Duration) -> u64 {
    let kept = u128::from(bytes) * period.as_micros() / (period + elapsed).as_micros();
    u64::try_from(kept).unwrap_or(bytes)
}
