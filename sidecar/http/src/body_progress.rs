//! Observes whether the reader of a body is waiting for its sender.

use hyper::body::{Body, Frame, SizeHint};
use parking_lot::{Mutex, MutexGuard};
use std::fmt::Display;
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// What the reads of a body have found so far.
#[derive(Debug, Default)]
pub struct BodyProgressState {
    /// Since when the reader has been waiting for the next piece, if it is.
    pub waiting_since: Option<Instant>,
    /// The sum of its earlier waits.
    pub waited: Duration,
    /// Whether any piece has arrived.
    pub has_data: bool,
    /// Whether the last one has.
    pub is_complete: bool,
    /// Why the body is invalid or ended early.
    pub error: Option<Box<str>>,
}

/// The shared progress of a body.
#[derive(Debug, Default)]
pub struct BodyProgress(Mutex<BodyProgressState>);

impl BodyProgress {
    /// Locks the state.
    pub fn state(&self) -> MutexGuard<'_, BodyProgressState> {
        self.0.lock()
    }

    /// Records the result of a read.
    pub fn observe<T>(&self, read: &Poll<Option<Result<T, impl Display>>>) {
        let mut state = self.state();
        let Poll::Ready(piece) = read else {
            state.waiting_since.get_or_insert_with(Instant::now);
            return;
        };
        if let Some(since) = state.waiting_since.take() {
            state.waited += since.elapsed();
        }
        match piece {
            Some(Ok(_)) => state.has_data = true,
            Some(Err(error)) => state.error = Some(error.to_string().into()),
            None => state.is_complete = true,
        }
    }
}

/// A body whose reads update a [`BodyProgress`].
#[derive(Debug)]
pub struct WatchedBody<B, P> {
    /// The body.
    pub body: B,
    /// `None` if there is nothing to observe.
    pub progress: Option<P>,
}

impl<B, P> Body for WatchedBody<B, P>
where
    B: Body<Error: Display> + Unpin,
    P: Deref<Target = BodyProgress> + Unpin,
{
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let read = Pin::new(&mut self.body).poll_frame(cx);
        if let Some(progress) = &self.progress {
            progress.observe(&read);
            progress.state().is_complete |= self.body.is_end_stream();
        }
        read
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
