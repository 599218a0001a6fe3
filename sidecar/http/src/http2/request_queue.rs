//! Holds the new requests of a connection while memory is full.

use crate::AppBody;
use crate::admission_class::request_class;
use bytes::Bytes;
use causeway_runtime::memory::{self, AdmissionClass, MemoryReserveSlot};
use causeway_wire::view::MAX_SILENT_WAIT;
use h2::server::SendResponse;
use http::Request;
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const FIRST_REVIEW_PAUSE: Duration = Duration::from_millis(10);
const MAX_REVIEW_PAUSE: Duration = Duration::from_secs(1);

/// A request, and the stream for its response.
pub(super) type Http2Call = (Request<AppBody>, SendResponse<Bytes>);

/// A call that may start, with its slot if it uses the reserve.
pub(super) type AdmittedCall = (Http2Call, Option<MemoryReserveSlot>);

struct WaitingCall {
    call: Http2Call,
    class: AdmissionClass,
    deadline: Instant,
}

/// The waiting requests. The connection's stream limit bounds them.
#[derive(Default)]
pub(super) struct RequestQueue {
    calls: VecDeque<WaitingCall>,
    /// Keeps the place of the oldest call among those of all connections.
    turn: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    /// When to look for ended calls and free slots, and the pause before that.
    review: Option<(Instant, Duration)>,
}

impl RequestQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Returns `call` if it can start now. Otherwise it waits, but at the hard limit only one may.
    pub(super) fn admit(&mut self, mut call: Http2Call) -> Option<AdmittedCall> {
        if self.is_empty() && !memory::expects_exhaustion() {
            return Some((call, None));
        }
        let class = request_class(&call.0);
        if let Some(slot) = class.try_reserve() {
            return Some((call, Some(slot)));
        }
        if !self.is_empty() && memory::is_at_hard_limit() {
            refuse(&mut call);
            return None;
        }
        if self.calls.len() == self.calls.capacity() {
            self.remove_ended();
        }
        self.calls.push_back(WaitingCall {
            call,
            class,
            deadline: Instant::now() + MAX_SILENT_WAIT,
        });
        self.review.take_if(|(_, pause)| *pause > FIRST_REVIEW_PAUSE);
        None
    }

    /// Waits for memory or the next review, and returns a call if one can start. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<AdmittedCall> {
        let first_review = || (Instant::now() + FIRST_REVIEW_PAUSE, FIRST_REVIEW_PAUSE);
        let (review_at, pause) = *self.review.get_or_insert_with(first_review);
        let turn = self.turn.get_or_insert_with(|| Box::pin(wait_for_turn()));
        if timeout_at(review_at, turn).await.is_err() {
            return self.review(pause);
        }
        self.turn = None;
        let mut call = self.calls.pop_front()?.call;
        (!is_reset(&mut call)).then_some((call, None))
    }

    /// Returns the oldest call that gets a slot. If there is none, the next review comes later.
    fn review(&mut self, pause: Duration) -> Option<AdmittedCall> {
        self.remove_ended();
        let slots = self.calls.iter().map(|waiting| waiting.class.try_reserve());
        let Some((index, slot)) = slots.enumerate().find(|(_, slot)| slot.is_some()) else {
            let pause = MAX_REVIEW_PAUSE.min(pause * 2);
            self.review = Some((Instant::now() + pause, pause));
            return None;
        };
        self.review = Some((Instant::now(), FIRST_REVIEW_PAUSE));
        let call = self.calls.remove(index)?.call;
        self.release_unused_turn();
        Some((call, slot))
    }

    fn remove_ended(&mut self) {
        let now = Instant::now();
        self.calls.retain_mut(|WaitingCall { call, deadline, .. }| {
            if *deadline <= now {
                refuse(call);
                return false;
            }
            !is_reset(call)
        });
        self.release_unused_turn();
    }

    /// An empty queue is not polled, so its turn would block the other connections.
    fn release_unused_turn(&mut self) {
        if self.is_empty() {
            self.turn = None;
        }
    }
}

async fn wait_for_turn() {
    memory::wait_for_request_room().await;
    // the previous call allocates its memory first
    tokio::task::yield_now().await;
}

fn is_reset((_, response): &mut Http2Call) -> bool {
    response.poll_reset(&mut Context::from_waker(Waker::noop())).is_ready()
}

/// Tells the client that it may send the request again.
fn refuse((_, response): &mut Http2Call) {
    memory::warn_waiting();
    response.send_reset(h2::Reason::REFUSED_STREAM);
}
