//! Holds inbound calls after a pause of this process, until it has the policies that it missed.
//!
//! Queued calls would otherwise be delivered first. Each call checks the clock itself, because no
//! other task is sure to run before it.

use causeway_control::ControlStatus;
use causeway_runtime::clock::next_tick;
use parking_lot::Mutex;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const TICK: Duration = Duration::from_secs(1);
/// A longer time between two ticks was a pause.
const MAX_GAP: Duration = Duration::from_secs(2);
/// The time to read and apply what a gateway has sent.
const UPDATE_DELAY: Duration = Duration::from_millis(100);
/// Without a new session by then, calls continue under the last known policies.
const RECONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// Holds nothing unless [`run`](Self::run) is running.
pub(crate) struct PauseHold {
    origin: Instant,
    /// Calls are held from this many milliseconds after `origin`.
    holds_from: AtomicU64,
    held: Mutex<Vec<Waker>>,
}

/// Ends all holding when it is dropped.
struct PauseHoldGuard(Arc<PauseHold>);

impl PauseHold {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            origin: Instant::now(),
            holds_from: u64::MAX.into(),
            held: Mutex::default(),
        })
    }

    pub(crate) async fn run(self: Arc<Self>, mut status: watch::Receiver<ControlStatus>) {
        let _guard = PauseHoldGuard(Arc::clone(&self));
        loop {
            self.release_for(MAX_GAP);
            next_tick(TICK).await;
            if self.is_holding() {
                sleep(UPDATE_DELAY).await;
                let registered = status.wait_for(|status| status.registered);
                let is_current = timeout(RECONNECT_TIMEOUT, registered).await.is_ok();
                sleep(UPDATE_DELAY).await;
                tracing::debug!(is_current, "serving calls again after a pause");
            }
        }
    }

    /// Runs `call`, except while calls are held.
    pub(super) fn apply<F: Future>(
        &self,
        mut call: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        poll_fn(move |cx| {
            ready!(self.poll_released(cx));
            call.as_mut().poll(cx)
        })
    }

    pub(super) fn poll_released(&self, cx: &Context<'_>) -> Poll<()> {
        if self.is_holding() {
            let mut held = self.held.lock();
            if self.is_holding() {
                held.push(cx.waker().clone());
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }

    fn is_holding(&self) -> bool {
        self.origin.elapsed().as_millis() >= self.holds_from.load(Relaxed).into()
    }

    fn release_for(&self, time: Duration) {
        let until = self.origin.elapsed().saturating_add(time);
        self.holds_from.store(until.as_millis().try_into().unwrap_or(u64::MAX), Relaxed);
        let held = std::mem::take(&mut *self.held.lock());
        held.into_iter().for_each(Waker::wake);
    }
}

impl Drop for PauseHoldGuard {
    fn drop(&mut self) {
        self.0.release_for(Duration::MAX);
    }
}
