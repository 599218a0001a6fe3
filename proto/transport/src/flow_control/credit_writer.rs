//! The sending end of a stream's credit.
//!
//! Waiting for credit would add round trips to a response of medium size. So the streams of a
//! connection share an allowance by which they may exceed their credit.

use super::FlowControl;
use super::writer::BULK_PRIORITY;
use causeway_wire::data::INITIAL_CREDIT;
use quinn::{SendStream, StreamId, WriteError};
use rustc_hash::FxHashMap;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};
use tokio::time::{Sleep, sleep};

/// The allowance on paths up to this RTT, in bytes.
const SHORT_RTT: Duration = Duration::from_millis(2);
const MIN_ALLOWANCE: u64 = 256 << 10;
/// On longer ones, it is this many congestion windows, up to the maximum.
const CONGESTION_WINDOWS: u64 = 4;
pub(super) const MAX_ALLOWANCE: u64 = 4 << 20;
/// A finished stream counts for this long, because a reader that leaves sends no more credit.
const FINISHED_TIMEOUT: Duration = Duration::from_secs(60);
/// This much of a stream's own credit is written without the connection's lock. A reader that
/// withdraws credit leaves more.
const UNCHECKED_BYTES: u64 = INITIAL_CREDIT / 4;
/// A waiting writer polls, because quinn's `stopped` would leak memory if it is reset later.
const STOP_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The credit of a connection's sending streams.
#[derive(Debug, Default)]
pub(super) struct ReceivedCredits {
    streams: FxHashMap<u64, ReceivedCredit>,
    /// The used part of the allowance.
    excess: u64,
    /// The peer has no memory for the allowance.
    pub(super) is_strict: bool,
}

#[derive(Debug)]
struct ReceivedCredit {
    limit: u64,
    written: u64,
    finished_at: Option<Instant>,
    waker: Option<Waker>,
}

impl ReceivedCredit {
    fn excess(&self) -> u64 {
        self.written.saturating_sub(self.limit)
    }
}

impl ReceivedCredits {
    pub(super) fn set_limit(&mut self, stream: u64, limit: u64) {
        self.update(stream, |credit| {
            credit.limit = limit;
            credit.waker.take().into_iter().for_each(Waker::wake);
        });
    }

    pub(super) fn wake_all(&mut self) {
        self.streams.values_mut().filter_map(|credit| credit.waker.take()).for_each(Waker::wake);
    }

    pub(super) fn expire(&mut self, now: Instant) {
        let expired = self.streams.extract_if(|_, credit| {
            credit.finished_at.is_some_and(|at| at + FINISHED_TIMEOUT < now)
        });
        self.excess -= expired.map(|(_, credit)| credit.excess()).sum::<u64>();
    }

    fn update(&mut self, stream: u64, change: impl FnOnce(&mut ReceivedCredit)) {
        let Some(credit) = self.streams.get_mut(&stream) else { return };
        self.excess -= credit.excess();
        change(credit);
        self.excess += credit.excess();
        if credit.finished_at.is_some() && credit.excess() == 0 {
            self.streams.remove(&stream);
        }
    }

    /// A stream may use half of the `allowance` that the others leave.
    fn room_until(&self, stream: u64, allowance: u64) -> u64 {
        let Some(credit) = self.streams.get(&stream) else { return u64::MAX };
        if self.is_strict && allowance != u64::MAX {
            return credit.limit;
        }
        let share = allowance.saturating_sub(self.excess - credit.excess()) / 2;
        credit.limit.saturating_add(share)
    }
}

/// The part of a sending stream that exists once it needs all of its initial credit.
#[derive(Debug)]
pub(crate) struct CreditWriter {
    flow_control: Arc<FlowControl>,
    stream: u64,
    /// The offset up to which writes need no check, and the end of the room at the last check.
    unchecked_until: u64,
    room_until: u64,
    /// Set from the first wait for credit.
    stop_check: Option<Pin<Box<Sleep>>>,
    pub(crate) is_ignored: bool,
}

impl CreditWriter {
    pub(crate) fn new(flow_control: &Arc<FlowControl>, id: StreamId, written: u64) -> Self {
        let credit =
            ReceivedCredit { limit: INITIAL_CREDIT, written, finished_at: None, waker: None };
        flow_control.lock().credits.streams.insert(id.into(), credit);
        Self {
            flow_control: Arc::clone(flow_control),
            stream: id.into(),
            unchecked_until: 0,
            room_until: 0,
            stop_check: None,
            is_ignored: false,
        }
    }

    /// Whether the data up to `end` is known to be within the credit.
    pub(crate) fn covers(&self, end: u64) -> bool {
        end < self.unchecked_until
    }

    /// About how many bytes may be written at `offset`.
    pub(crate) fn room(&self, offset: u64) -> u64 {
        if self.covers(offset) {
            return self.room_until - offset;
        }
        self.flow_control
            .lock()
            .credits
            .room_until(self.stream, self.allowance())
            .saturating_sub(offset)
    }

    /// Waits until there is room, or until the stream `main` has failed.
    pub(crate) fn poll_room(
        &mut self,
        cx: &mut Context<'_>,
        main: &mut SendStream,
        offset: u64,
    ) -> Poll<Result<u64, WriteError>> {
        let mut state = self.flow_control.lock();
        if let room @ 1.. =
            state.credits.room_until(self.stream, self.allowance()).saturating_sub(offset)
        {
            return Poll::Ready(Ok(room));
        }
        state.credits.update(self.stream, |credit| credit.waker = Some(cx.waker().clone()));
        drop(state);
        ready!(pin!(main.write_chunks(&mut [])).poll(cx))?;
        let timer = self.stop_check.get_or_insert_with(|| {
            // Otherwise many new transfers would starve the older ones. Fails if it is closed.
            let _ = main.set_priority(BULK_PRIORITY);
            Box::pin(sleep(STOP_CHECK_INTERVAL))
        });
        while timer.as_mut().poll(cx).is_ready() {
            timer.set(sleep(STOP_CHECK_INTERVAL));
        }
        Poll::Pending
    }

    /// Records that the data up to `offset` has been written.
    pub(crate) fn on_written(&mut self, offset: u64) {
        if self.covers(offset) {
            return;
        }
        let credits = &mut self.flow_control.lock().credits;
        credits.update(self.stream, |credit| {
            credit.written = offset;
            self.unchecked_until = credit.limit.min(offset + UNCHECKED_BYTES);
        });
        self.room_until = credits.room_until(self.stream, self.allowance());
    }

    /// Records a reset, at which the reader discards its data.
    pub(crate) fn on_reset(&self) {
        self.flow_control.lock().credits.update(self.stream, |credit| credit.written = 0);
    }

    fn allowance(&self) -> u64 {
        if self.is_ignored {
            return u64::MAX;
        }
        let congestion = &self.flow_control.congestion;
        if congestion.min_rtt() < SHORT_RTT {
            return MIN_ALLOWANCE;
        }
        (congestion.window() * CONGESTION_WINDOWS).clamp(MIN_ALLOWANCE, MAX_ALLOWANCE)
    }
}

impl Drop for CreditWriter {
    fn drop(&mut self) {
        self.flow_control.lock().credits.update(self.stream, |credit| {
            credit.finished_at = Some(Instant::now());
            credit.waker = None;
        });
    }
}
