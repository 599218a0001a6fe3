//! Holds the new requests of a connection while memory is full.

use crate::AppBody;
use bytes::Bytes;
use causeway_runtime::memory;
use causeway_wire::view::MAX_SILENT_WAIT;
use h2::server::SendResponse;
use http::Request;
use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const REVIEW_INTERVAL: Duration = Duration::from_secs(1);

/// A request, and the stream for its response.
pub(super) type Http2Call = (Request<AppBody>, SendResponse<Bytes>);

/// The waiting requests, with their deadlines. The connection's stream limit bounds them.
#[derive(Default)]
pub(super) struct RequestQueue {
    calls: VecDeque<(Http2Call, Instant)>,
    /// Keeps the place of the oldest call among those of all connections.
    turn: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    review_at: Option<Instant>,
}

impl RequestQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.calls.is_empty()
    }

    /// Returns `call` if it can start now. Otherwise it waits, but at the hard limit only one may.
    pub(super) fn admit(&mut self, mut call: Http2Call) -> Option<Http2Call> {
        if self.is_empty() && !memory::expects_exhaustion() {
            return Some(call);
        }
        if !self.is_empty() && memory::is_at_hard_limit() {
            refuse(&mut call);
            return None;
        }
        if self.calls.len() == self.calls.capacity() {
            self.remove_ended();
        }
        self.calls.push_back((call, Instant::now() + MAX_SILENT_WAIT));
        None
    }

    /// Waits for memory, and returns the oldest call unless it has ended. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Http2Call> {
        let review_at = *self.review_at.get_or_insert_with(|| Instant::now() + REVIEW_INTERVAL);
        let turn = self.turn.get_or_insert_with(|| Box::pin(wait_for_turn()));
        if timeout_at(review_at, turn).await.is_err() {
            self.review_at = None;
            self.remove_ended();
            return None;
        }
        self.turn = None;
        let (mut call, _) = self.calls.pop_front()?;
        (!is_reset(&mut call)).then_some(call)
    }

    fn remove_ended(&mut self) {
        let now = Instant::now();
        self.calls.retain_mut(|(call, deadline)| {
            if *deadline <= now {
                refuse(call);
                return false;
            }
            !is_reset(call)
        });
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
