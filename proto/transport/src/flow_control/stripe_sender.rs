//! The sending end of a stripe connection. It shares each stripe with its writer, so that it can
//! end while writers are idle.

use quinn::{Connection, SendStream};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

#[derive(Debug, Default)]
struct StripeState {
    /// `None` once a stripe connection has delivered it.
    stream: Option<SendStream>,
    /// Its stripe connection takes no more data.
    has_ended: bool,
    /// quinn does not wake a blocked writer when another task finishes the stream.
    blocked: Option<Waker>,
}

/// The stream of a stripe.
#[derive(Clone, Debug)]
pub(super) struct SharedStripe(Arc<Mutex<StripeState>>);

impl SharedStripe {
    pub(super) fn new(stream: SendStream) -> Self {
        Self(Arc::new(Mutex::new(StripeState { stream: Some(stream), ..StripeState::default() })))
    }

    /// Calls `action` with the stream, unless it is delivered.
    pub(super) fn with<T>(&self, action: impl FnOnce(&mut SendStream) -> T) -> Option<T> {
        self.lock().stream.as_mut().map(action)
    }

    /// Like [`with`](Self::with), for a write. Also `None` if it has ended early.
    pub(super) fn poll_with<T>(
        &self,
        cx: &mut Context<'_>,
        write: impl FnOnce(&mut SendStream, &mut Context<'_>) -> Poll<T>,
    ) -> Option<Poll<T>> {
        let state = &mut *self.lock();
        if state.has_ended {
            return None;
        }
        let polled = write(state.stream.as_mut()?, cx);
        state.blocked = polled.is_pending().then(|| cx.waker().clone());
        Some(polled)
    }

    /// Whether its end or reset has yet to be acknowledged.
    fn is_in_transit(&self) -> bool {
        let stream = &mut self.lock().stream;
        let Some(stopped) = stream.as_ref().map(SendStream::stopped) else { return false };
        let stopped = poll_once(stopped);
        // otherwise the writer needs the stream to learn of the failure
        if stopped == Poll::Ready(Ok(None)) {
            *stream = None;
        }
        stopped.is_pending()
    }

    fn lock(&self) -> MutexGuard<'_, StripeState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
pub(super) struct StripeSender {
    pub(super) connection: Connection,
    stripes: Vec<SharedStripe>,
    is_finished: bool,
}

impl StripeSender {
    pub(super) fn new(connection: Connection) -> Self {
        Self { connection, stripes: Vec::new(), is_finished: false }
    }

    /// Opens a stripe if that needs no waiting.
    pub(super) fn open(&mut self) -> Option<SharedStripe> {
        let opened = (!self.is_finished).then(|| poll_once(self.connection.open_uni()))?;
        let Poll::Ready(Ok(stream)) = opened else { return None };
        self.stripes.push(SharedStripe::new(stream));
        self.stripes.last().cloned()
    }

    /// Ends all stripes after the data written so far, and opens no more.
    pub(super) fn finish(&mut self) {
        self.is_finished = true;
        for stripe in &self.stripes {
            let state = &mut *stripe.lock();
            // fails if it is finished or reset already
            let _ = state.stream.as_mut().map(SendStream::finish);
            state.has_ended = true;
            state.blocked.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Frees the stripes that have arrived, and returns whether any are left.
    pub(super) fn prune(&mut self) -> bool {
        self.stripes.retain(SharedStripe::is_in_transit);
        !self.stripes.is_empty()
    }
}

fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}
