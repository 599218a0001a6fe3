//! The receiving end of a long transfer: grants stripes by its rate, and reads them in order.

use super::budget::WindowReservation;
use super::demand::WindowDemand;
use super::{FIRST_STRIPE_ALIGNMENT, FREE_STRIPES, FlowControl, STRIPING_THRESHOLD};
use crate::connection::close;
use causeway_wire::CloseCode;
use causeway_wire::data::{DataMessage, StripeClose, StripeGrant};
use quinn::{ConnectionError, ReadError, RecvStream, StreamId, VarInt};
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// A reader gets only the first half of the budget until it has read this many bytes. Socket
/// buffers take several MiB at once, so every slow reader starts like a fast one.
const PROVEN_BYTES: u64 = 16 << 20;
/// The clock is read after this many bytes.
const SAMPLE_BYTES: u64 = 64 << 10;

/// A stripe, or why it will not arrive.
type ArrivedStripe = Result<RecvStream, ConnectionError>;

/// The connection's state of a transfer, from its first grant.
#[derive(Debug)]
pub(super) struct InboundTransfer {
    /// The stripes that have arrived, with their offsets.
    arrived: VecDeque<(u64, ArrivedStripe)>,
    /// Numbers of stripes since the start.
    announced: u64,
    accepted: u64,
    read: u64,
    highest_limit: u64,
    /// How many stripes may be unread.
    window: u64,
    stripe_size: u64,
    /// The writer announces no more stripes.
    has_ended: bool,
    reservation: WindowReservation,
    progress_at: Instant,
    waker: Option<Waker>,
}

impl InboundTransfer {
    pub(super) fn reserved(&self) -> u64 {
        self.reservation.bytes()
    }

    pub(super) fn wake(&mut self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }

    pub(super) fn on_start(&mut self) -> Result<(), &'static str> {
        self.announced += 1;
        self.reserve();
        let is_granted = self.announced <= self.highest_limit && !self.has_ended;
        if is_granted { Ok(()) } else { Err("a stripe was not granted") }
    }

    pub(super) fn on_stripe(
        &mut self,
        stream: u64,
        offset: u64,
        stripe: ArrivedStripe,
    ) -> Option<StripeClose> {
        self.accepted += 1;
        self.arrived.push_back((offset, stripe));
        self.wake();
        self.is_complete().then_some(StripeClose { stream, code: None })
    }

    pub(super) fn on_end(&mut self, stream: u64) -> Option<StripeClose> {
        let was_complete = self.is_complete();
        self.has_ended = true;
        self.window = FREE_STRIPES;
        self.reserve();
        self.wake();
        (self.is_complete() && !was_complete).then_some(StripeClose { stream, code: None })
    }

    /// Whether no further stripe will arrive.
    fn is_complete(&self) -> bool {
        self.has_ended && self.accepted >= self.announced
    }

    /// Withdraws the unused stripes of a transfer that is idle or stalled.
    pub(super) fn shrink_if_idle(
        &mut self,
        stream: u64,
        now: Instant,
        timeout: Duration,
    ) -> Option<DataMessage> {
        let is_idle = now.saturating_duration_since(self.progress_at) > timeout;
        (is_idle && self.window > FREE_STRIPES).then(|| {
            self.window = FREE_STRIPES;
            self.grant(stream).into()
        })
    }

    fn grant(&mut self, stream: u64) -> StripeGrant {
        self.reserve();
        self.highest_limit = self.highest_limit.max(self.read + self.window);
        StripeGrant {
            stream,
            read: self.read,
            window: u32::try_from(self.window).unwrap_or(u32::MAX),
        }
    }

    /// Reserves the window, or the unread stripes if a smaller window has not taken effect yet.
    fn reserve(&mut self) {
        let stripes = self.window.max(self.announced.saturating_sub(self.read));
        self.reservation.set((stripes - FREE_STRIPES) * self.stripe_size);
    }
}

/// What follows the data that has been read.
enum NextStripe {
    Arrived(ArrivedStripe),
    /// A stripe may still arrive.
    Possible,
    None,
}

/// The part of a receiving stream that exists once it is long.
#[derive(Debug)]
pub(crate) struct StripeReader {
    flow_control: Arc<FlowControl>,
    stream: u64,
    current: Option<RecvStream>,
    demand: WindowDemand,
    /// The bytes that the connection had received at the last sample.
    received: u64,
    /// The most that it recently received in one round trip.
    peak_arrival: u64,
    /// Whether the connection has an [`InboundTransfer`] for this stream.
    is_granted: bool,
    has_stripes: bool,
    /// quinn reports a reset only once, and skipping a stripe would corrupt the data.
    failure: Option<ReadError>,
}

impl StripeReader {
    pub(crate) fn new(flow_control: &Arc<FlowControl>, id: StreamId) -> Self {
        Self {
            flow_control: Arc::clone(flow_control),
            stream: id.into(),
            current: None,
            demand: WindowDemand::starting_at(Instant::now(), STRIPING_THRESHOLD),
            received: 0,
            peak_arrival: 0,
            is_granted: false,
            has_stripes: false,
            failure: None,
        }
    }

    /// Calls `read` on the stream that has the data at `offset`: `main` or a stripe.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        main: &mut RecvStream,
        offset: u64,
        read: &mut impl FnMut(
            &mut RecvStream,
            &mut Context<'_>,
        ) -> Poll<Result<Option<usize>, ReadError>>,
    ) -> Poll<Result<Option<usize>, ReadError>> {
        let result = loop {
            if let Some(failure) = &self.failure {
                return Poll::Ready(Err(failure.clone()));
            }
            if let Some(stripe) = &mut self.current {
                match std::task::ready!(read(stripe, cx)) {
                    Ok(None) => self.finish_stripe(),
                    result => break result,
                }
            }
            let next = self.next_stripe(cx, offset);
            if let NextStripe::Arrived(stripe) = next {
                match stripe {
                    Ok(stripe) => (self.current, self.has_stripes) = (Some(stripe), true),
                    Err(error) => break Err(error.into()),
                }
                continue;
            }
            let may_continue = matches!(next, NextStripe::Possible)
                && (self.has_stripes || offset.is_multiple_of(FIRST_STRIPE_ALIGNMENT));
            match std::task::ready!(read(main, cx)) {
                Ok(None) if may_continue => match self.connection_loss() {
                    Some(error) => break Err(error),
                    None => return Poll::Pending,
                },
                Ok(bytes) => {
                    self.flow_control.count_read(bytes.unwrap_or(0));
                    break Ok(bytes);
                }
                // the connection's task may still have stripes that arrived before the close
                Err(ReadError::ConnectionLost(_))
                    if may_continue && self.connection_loss().is_none() =>
                {
                    return Poll::Pending;
                }
                failed => break failed,
            }
        };
        let result = result.map_err(|error| match error {
            ReadError::ConnectionLost(error) => self.flow_control.loss_cause(error).into(),
            other => other,
        });
        match &result {
            Ok(Some(bytes)) if offset % SAMPLE_BYTES + *bytes as u64 >= SAMPLE_BYTES => {
                self.adapt_window(offset + *bytes as u64);
            }
            Ok(Some(_)) => {}
            Ok(None) => self.unregister(None),
            Err(error) => self.failure = Some(error.clone()),
        }
        Poll::Ready(result)
    }

    /// The error for a transfer whose remaining stripes can no longer arrive.
    fn connection_loss(&self) -> Option<ReadError> {
        let closed = self.flow_control.lock().closed;
        if !closed {
            return None;
        }
        self.flow_control.connection.close_reason().map(ReadError::ConnectionLost)
    }

    fn next_stripe(&mut self, cx: &Context<'_>, offset: u64) -> NextStripe {
        if !self.is_granted {
            return NextStripe::None;
        }
        let mut state = self.flow_control.lock();
        let Some(transfer) = state.inbound.get_mut(&self.stream) else { return NextStripe::None };
        if let Some((_, stripe)) = transfer.arrived.pop_front_if(|(start, _)| *start == offset) {
            return NextStripe::Arrived(stripe);
        }
        if transfer.arrived.front().is_some_and(|(start, _)| self.has_stripes || *start < offset) {
            let text = "a stripe does not continue the data before it";
            close(&self.flow_control.connection, CloseCode::ProtocolViolation, text);
        }
        transfer.waker = Some(cx.waker().clone());
        if transfer.highest_limit == 0 || (transfer.is_complete() && transfer.arrived.is_empty()) {
            NextStripe::None
        } else {
            NextStripe::Possible
        }
    }

    fn finish_stripe(&mut self) {
        self.current = None;
        let state = &mut *self.flow_control.lock();
        let Some(transfer) = state.inbound.get_mut(&self.stream) else { return };
        transfer.read += 1;
        let grant = transfer.grant(self.stream);
        if !transfer.has_ended {
            self.flow_control.send(state, grant);
        }
        self.flow_control.apply_receive_window(state);
    }

    /// Once per round trip, sets the window from the rate at which `total` bytes were read.
    fn adapt_window(&mut self, total: u64) {
        let flow_control = &self.flow_control;
        let now = Instant::now();
        let Some(sample) = self.demand.sample(now, total, flow_control.congestion.min_rtt()) else {
            return;
        };
        // after a loss is repaired, the reader gets the data of several round trips at once
        let received = flow_control.connection.stats().udp_rx.bytes;
        let arrived = received - std::mem::replace(&mut self.received, received);
        self.peak_arrival = self.demand.per_round_trip(arrived).max(self.peak_arrival * 15 / 16);
        let state = &mut *flow_control.lock();
        let has_large_packets = state.stripe_connections.receiving.is_some();
        let sample = if has_large_packets { sample } else { sample.min(self.peak_arrival) };
        let wanted = self.demand.update(sample).div_ceil(flow_control.stripe_size);
        let needs_stripes = self.is_granted || has_large_packets || wanted > FREE_STRIPES;
        if !flow_control.peer_stripes || !needs_stripes {
            return;
        }
        self.is_granted = true;
        let transfer = state.inbound.entry(self.stream).or_insert_with(|| InboundTransfer {
            arrived: VecDeque::new(),
            announced: 0,
            accepted: 0,
            read: 0,
            highest_limit: 0,
            window: FREE_STRIPES,
            stripe_size: flow_control.stripe_size,
            has_ended: false,
            reservation: flow_control.budget.for_receiving(),
            progress_at: now,
            waker: None,
        });
        transfer.progress_at = now;
        let reservation = &transfer.reservation;
        let share = if total < PROVEN_BYTES {
            reservation.restricted_share()
        } else {
            reservation.fair_share()
        };
        let window = wanted.clamp(FREE_STRIPES, FREE_STRIPES + share / transfer.stripe_size);
        let is_first = has_large_packets && transfer.highest_limit == 0;
        if (is_first || window != transfer.window) && !transfer.has_ended {
            transfer.window = window;
            let grant = transfer.grant(self.stream);
            flow_control.send(state, grant);
            flow_control.apply_receive_window(state);
            flow_control.review_due.notify_one();
        }
    }

    /// Stops all stripes. Returns whether the writer may have sent any that were not read.
    pub(crate) fn stop(&mut self, code: VarInt) -> bool {
        let had_stripes = self.is_granted && self.has_stripes;
        if let Some(mut stripe) = self.current.take() {
            let _ = stripe.stop(code);
        }
        self.unregister(Some(code));
        had_stripes
    }

    fn unregister(&mut self, code: Option<VarInt>) {
        if !std::mem::take(&mut self.is_granted) {
            return;
        }
        let state = &mut *self.flow_control.lock();
        let Some(mut transfer) = state.inbound.remove(&self.stream) else { return };
        for stripe in transfer.arrived.iter_mut().flat_map(|(_, stripe)| stripe) {
            let _ = stripe.stop(code.unwrap_or_default());
        }
        if !transfer.is_complete() {
            let code = code.map(VarInt::into_inner);
            self.flow_control.send(state, StripeClose { stream: self.stream, code });
        }
        self.flow_control.apply_receive_window(state);
    }
}

impl Drop for StripeReader {
    fn drop(&mut self) {
        self.stop(VarInt::from_u32(0));
    }
}
