//! The sending end of a long transfer: uses the granted stripes, and sets the send order.

use super::budget::WindowReservation;
use super::stripe_sender::{SharedStripe, StripeSender};
use super::{FIRST_STRIPE_ALIGNMENT, FREE_STRIPES, FlowControl, FlowControlState, STRIPE, varint};
use bytes::{Buf, Bytes};
use causeway_wire::data::{LargePacketStripe, StripeEnd, StripeGrant, StripeStart};
use quinn::{ConnectionError, SendStream, StoppedError, VarInt, WriteError};
use quinn_proto::Written;
use std::collections::VecDeque;
use std::fmt;
use std::pin::{Pin, pin};
use std::slice::from_mut;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a finished transfer waits for the reader's confirmation.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);
/// The priority of a stream that is long or has waited for credit, below that of the others.
pub(super) const BULK_PRIORITY: i32 = -1;
/// Below this RTT and above these bytes per second, waiting for other transfers' turns is brief.
const SHORT_PATH_RTT: Duration = Duration::from_millis(1);
const FAST_PATH_RATE: u64 = 50_000_000;
/// Smaller writes gain nothing from large packets, and keep their priority and redundancy.
const MIN_BULK_WRITE: usize = 8 << 10;

type BoxedResult<T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send + Sync>>;

/// The connection's state of a transfer. It outlives the writer until the reader has everything.
#[derive(Debug)]
pub(super) struct OutboundTransfer {
    /// How many stripes may be opened in total; 0 before the first grant.
    limit: u64,
    /// How many the reader has read.
    read: u64,
    reservation: WindowReservation,
    finished_at: Option<Instant>,
    waker: Option<Waker>,
    /// The reader's code if it stopped. The channel closes with this state.
    stopped: watch::Sender<Option<VarInt>>,
}

impl OutboundTransfer {
    pub(super) fn reserved(&self) -> u64 {
        self.reservation.bytes()
    }

    pub(super) fn is_finished(&self) -> bool {
        self.finished_at.is_some()
    }

    pub(super) fn is_abandoned(&self, now: Instant) -> bool {
        self.finished_at.is_some_and(|at| now.saturating_duration_since(at) > CLOSE_TIMEOUT)
    }

    pub(super) fn on_close(self, code: Option<u64>) {
        self.stopped.send_replace(code.map(varint));
    }

    fn wake(&mut self) {
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

impl Drop for OutboundTransfer {
    fn drop(&mut self) {
        self.wake();
    }
}

impl FlowControlState {
    /// Applies a grant. Returns `false` if its stream has ended.
    pub(super) fn on_grant(&mut self, grant: &StripeGrant) -> bool {
        let Some(transfer) = self.outbound.get_mut(&grant.stream) else { return false };
        let wanted = u64::from(grant.window).saturating_sub(FREE_STRIPES);
        transfer.reservation.resize(wanted * self.peer_stripe_size);
        transfer.read = grant.read;
        transfer.limit =
            grant.read.saturating_add(FREE_STRIPES + transfer.reserved() / self.peer_stripe_size);
        transfer.wake();
        true
    }

    pub(super) fn control_opened(&mut self) {
        self.has_control_stream = true;
        self.outbound.values_mut().for_each(OutboundTransfer::wake);
    }
}

/// The part of a sending stream that exists once it is long.
pub(crate) struct StripeWriter {
    flow_control: Arc<FlowControl>,
    stream: u64,
    /// The stripes that the reader has not read, with their positions in the send order.
    unread: VecDeque<(SharedStripe, i32)>,
    opened: u64,
    /// Bytes left in the last stripe.
    room: u64,
    /// Waits for the peer to allow another stream.
    opening: Option<BoxedResult<SendStream, ConnectionError>>,
    position: i32,
    /// Whether a write had to wait during the current MiB. An interactive stream does not.
    pub(crate) was_blocked: bool,
    /// The data up to this offset may use large packets.
    bulk_until: u64,
    stopped: watch::Receiver<Option<VarInt>>,
    has_ended: bool,
}

impl StripeWriter {
    pub(crate) fn new(flow_control: &Arc<FlowControl>, main: &SendStream) -> Self {
        // fails only if the stream is closed
        let _ = main.set_priority(BULK_PRIORITY);
        let stream = u64::from(main.id());
        let (stop, stopped) = watch::channel(None);
        let reservation = flow_control.budget.for_sending();
        let transfer = OutboundTransfer {
            limit: 0,
            read: 0,
            reservation,
            finished_at: None,
            waker: None,
            stopped: stop,
        };
        flow_control.lock().outbound.insert(stream, transfer);
        Self {
            flow_control: Arc::clone(flow_control),
            stream,
            unread: VecDeque::new(),
            opened: 0,
            room: 0,
            opening: None,
            position: 0,
            was_blocked: false,
            bulk_until: 0,
            stopped,
            has_ended: false,
        }
    }

    /// Writes the data at `offset`, to `main` or to a stripe.
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        main: &mut SendStream,
        offset: u64,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Written, WriteError>> {
        if chunks.iter().map(Bytes::len).sum::<usize>() >= MIN_BULK_WRITE {
            self.bulk_until = offset + STRIPE / 4;
        }
        let written = ready!(self.poll_write_part(cx, main, offset, chunks));
        let written = written.map_err(|error| match error {
            WriteError::ConnectionLost(error) => self.flow_control.loss_cause(error).into(),
            other => other,
        })?;
        // large packets have their own congestion control
        if offset < self.bulk_until && !self.flow_control.congestion.is_background() {
            self.flow_control.demand.count(written.bytes as u64);
        }
        Poll::Ready(Ok(written))
    }

    fn poll_write_part(
        &mut self,
        cx: &mut Context<'_>,
        main: &mut SendStream,
        offset: u64,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Written, WriteError>> {
        if self.has_ended || chunks.iter().all(Bytes::is_empty) {
            // reports why nothing can be written, if that is so
            return pin!(main.write_chunks(chunks)).poll(cx);
        }
        if self.opened == 0 {
            // a grant without a larger window only serves large packets
            let unneeded = if offset < self.bulk_until { 0 } else { FREE_STRIPES };
            let is_granted = self
                .flow_control
                .lock()
                .outbound
                .get(&self.stream)
                .is_some_and(|transfer| transfer.limit > unneeded);
            let room = if is_granted {
                offset.next_multiple_of(FIRST_STRIPE_ALIGNMENT) - offset
            } else {
                u64::MAX
            };
            if room > 0 {
                return self.poll_write_main(cx, main, offset, room, chunks);
            }
        }
        loop {
            if self.room == 0 {
                ready!(self.poll_open(cx, offset))?;
            }
            let write = |stripe: &mut SendStream, cx: &mut Context<'_>| {
                let written = ready!(poll_write_at_most(chunks, self.room, |part| pin!(
                    stripe.write_chunks(part)
                )
                .poll(cx)))?;
                self.room -= written.bytes as u64;
                if self.room == 0 {
                    let _ = stripe.finish();
                }
                Poll::Ready(Ok(written))
            };
            match self.unread.back().and_then(|(stripe, _)| stripe.poll_with(cx, write)) {
                // its stripe connection has ended it
                None => self.room = 0,
                Some(written) => return written,
            }
        }
    }

    fn poll_write_main(
        &mut self,
        cx: &mut Context<'_>,
        main: &mut SendStream,
        offset: u64,
        room: u64,
        chunks: &mut [Bytes],
    ) -> Poll<Result<Written, WriteError>> {
        let polled =
            poll_write_at_most(chunks, room, |part| pin!(main.write_chunks(part)).poll(cx));
        self.was_blocked |= polled.is_pending();
        let written = ready!(polled)?;
        self.flow_control.count_written(written.bytes);
        if offset % STRIPE + written.bytes as u64 >= STRIPE {
            self.position = self.main_position();
            // fails only if the stream is closed
            let _ = main.set_priority(BULK_PRIORITY - self.position);
        }
        Poll::Ready(Ok(written))
    }

    /// The position in the send order for the next MiB of a transfer without stripes.
    fn main_position(&mut self) -> i32 {
        let state = &mut *self.flow_control.lock();
        let congestion = &self.flow_control.congestion;
        let is_fast_path =
            congestion.min_rtt() < SHORT_PATH_RTT && congestion.bandwidth() > FAST_PATH_RATE;
        if !std::mem::take(&mut self.was_blocked) {
            0
        } else if state.outbound.values().any(|transfer| transfer.limit > 0) {
            next_position(self.position, state)
        } else if is_fast_path {
            // Take turns by the MiB. Alternating packets would split each batch into many small
            // writes at the receiver.
            state.virtual_time = next_position(0, state);
            state.virtual_time
        } else {
            0
        }
    }

    /// Opens and announces the stripe that starts at `offset`, once it is granted.
    fn poll_open(&mut self, cx: &mut Context<'_>, offset: u64) -> Poll<Result<(), WriteError>> {
        let flow_control = &self.flow_control;
        let state = &mut *flow_control.lock();
        let transfer = if state.closed { None } else { state.outbound.get_mut(&self.stream) };
        let Some(transfer) = transfer else {
            let stopped = self.stopped.borrow().map(WriteError::Stopped);
            let lost = || flow_control.connection.close_reason().map(WriteError::from);
            return Poll::Ready(Err(stopped.or_else(lost).unwrap_or(WriteError::ClosedStream)));
        };
        while self.opened - (self.unread.len() as u64) < transfer.read
            && let Some((_, position)) = self.unread.pop_front()
        {
            state.virtual_time = state.virtual_time.max(position);
        }
        transfer.waker = Some(cx.waker().clone());
        if self.opened >= transfer.limit || !state.has_control_stream {
            return Poll::Pending;
        }
        // the lock keeps the announcements in the order of the streams
        let start = StripeStart { stream: self.stream, offset };
        let large =
            if offset < self.bulk_until { state.stripe_connections.sending.as_mut() } else { None };
        let stripe = if let Some(stripe) = large.and_then(StripeSender::open) {
            self.opening = None;
            flow_control.send(state, LargePacketStripe { start });
            stripe
        } else {
            let opening = self.opening.get_or_insert_with(|| {
                let connection = flow_control.connection.clone();
                Box::pin(async move { connection.open_uni().await })
            });
            let opened = ready!(opening.as_mut().poll(cx));
            self.opening = None;
            let stripe = SharedStripe::new(opened?);
            flow_control.send(state, start);
            stripe
        };
        self.position = next_position(self.position, state);
        stripe.with(|stripe| stripe.set_priority(BULK_PRIORITY - self.position));
        self.unread.push_back((stripe, self.position));
        self.opened += 1;
        self.room = state.peer_stripe_size;
        Poll::Ready(Ok(()))
    }

    pub(crate) fn finish(&mut self) {
        if let Some((stripe, _)) = self.unread.back() {
            // fails if it was full, and so is finished already
            stripe.with(SendStream::finish);
        }
        if std::mem::replace(&mut self.has_ended, true) {
            return;
        }
        let state = &mut *self.flow_control.lock();
        let Some(transfer) = state.outbound.get_mut(&self.stream) else { return };
        transfer.finished_at = Some(Instant::now());
        if transfer.limit > 0 {
            self.flow_control.send(state, StripeEnd { stream: self.stream });
            self.flow_control.review_due.notify_one();
        } else {
            state.outbound.remove(&self.stream);
        }
    }

    pub(crate) fn reset(&mut self, code: VarInt) {
        for (stripe, _) in self.unread.drain(..) {
            // fails if the reader has all of it
            stripe.with(|stripe| stripe.reset(code));
        }
        self.finish();
        let state = &mut *self.flow_control.lock();
        state.outbound.remove(&self.stream);
        self.flow_control.apply_send_window(state);
    }

    /// Resolves when the reader has received all stripes, or has stopped. `None` without stripes.
    pub(crate) fn stopped(&self) -> Option<BoxedResult<Option<VarInt>, StoppedError>> {
        (self.opened > 0).then(|| -> BoxedResult<_, _> {
            let stripes: Vec<_> = self
                .unread
                .iter()
                .filter_map(|(stripe, _)| stripe.with(|stream| stream.stopped()))
                .collect();
            let mut stopped = self.stopped.clone();
            Box::pin(async move {
                for stripe in stripes {
                    let known = *stopped.borrow();
                    if known.is_some() {
                        return Ok(known);
                    }
                    if let Some(code) = stripe.await? {
                        return Ok(Some(code));
                    }
                }
                Ok(stopped.wait_for(Option::is_some).await.ok().and_then(|code| *code))
            })
        })
    }
}

impl Drop for StripeWriter {
    fn drop(&mut self) {
        self.finish();
    }
}

impl fmt::Debug for StripeWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StripeWriter").field("opened", &self.opened).finish_non_exhaustive()
    }
}

/// The position of a transfer's next MiB in the send order (start-time fair queueing). One
/// transfer's stripes are thus sent in order, and a new transfer does not wait behind the backlog
/// of others.
fn next_position(previous: i32, state: &FlowControlState) -> i32 {
    previous.max(state.virtual_time).min(i32::MAX - 2) + 1
}

/// Writes up to `most` bytes of `chunks`, and removes them.
pub(crate) fn poll_write_at_most(
    chunks: &mut [Bytes],
    most: u64,
    write: impl FnOnce(&mut [Bytes]) -> Poll<Result<Written, WriteError>>,
) -> Poll<Result<Written, WriteError>> {
    let mut left = usize::try_from(most).unwrap_or(usize::MAX);
    let fits = |chunk: &&Bytes| left.checked_sub(chunk.len()).map(|rest| left = rest).is_some();
    let whole = chunks.iter().take_while(fits).count();
    if whole > 0 {
        return write(&mut chunks[..whole]);
    }
    let mut part = chunks[0].slice(..left);
    let written = ready!(write(from_mut(&mut part)))?;
    chunks[0].advance(written.bytes);
    Poll::Ready(Ok(Written { bytes: written.bytes, chunks: 0 }))
}
