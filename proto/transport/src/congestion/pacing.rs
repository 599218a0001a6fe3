//! Sends the packets of a congested connection one at a time.
//!
//! quinn's pacer allows bursts of ten. A queue that another sender keeps full takes at most one
//! packet of a burst, and often none, so a small window would starve. quinn has no interface for
//! this: the controller, the socket and the connection's task meet in a thread-local value.

use std::cell::Cell;
use std::pin::Pin;
use std::task::Context;
use std::time::Instant;
use tokio::time::{Sleep, sleep_until};

#[derive(Clone, Copy, Default)]
struct PacingState {
    is_paced: bool,
    wake_at: Option<Instant>,
}

thread_local! {
    /// Set while a [`PacedTask`] is polled.
    static RUNNING: Cell<Option<PacingState>> = const { Cell::new(None) };
}

/// Whether the running connection sends single packets.
pub(crate) fn is_paced() -> bool {
    RUNNING.get().is_some_and(|state| state.is_paced)
}

/// Has no effect outside a [`PacedTask`], where nothing would wake the connection.
pub(super) fn set_paced(is_paced: bool) {
    RUNNING.set(RUNNING.get().map(|state| PacingState { is_paced, ..state }));
}

/// Polls the running connection again at `time`.
pub(super) fn wake_at(time: Instant) {
    RUNNING.set(RUNNING.get().map(|state| PacingState { wake_at: Some(time), ..state }));
}

/// The pacing state of one of quinn's tasks.
#[derive(Default)]
pub(crate) struct PacedTask {
    is_paced: bool,
    timer: Option<Pin<Box<Sleep>>>,
}

impl PacedTask {
    pub(crate) fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        task: impl FnOnce(&mut Context<'_>) -> T,
    ) -> T {
        RUNNING.set(Some(PacingState { is_paced: self.is_paced, wake_at: None }));
        let polled = task(cx);
        let state = RUNNING.take().unwrap_or_default();
        self.is_paced = state.is_paced;
        if let Some(time) = state.wake_at {
            let timer = self.timer.insert(Box::pin(sleep_until(time.into())));
            if timer.as_mut().poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use std::task::Poll;
    use std::time::Duration;

    #[tokio::test]
    async fn only_its_own_task_is_paced_and_woken() {
        let due = Instant::now() + Duration::from_millis(20);
        let connection = move |_: &mut Context<'_>| {
            if is_paced() {
                return Poll::Ready(Instant::now());
            }
            set_paced(true);
            wake_at(due);
            Poll::Pending
        };
        let mut paced = PacedTask::default();
        let task = tokio::spawn(poll_fn(move |cx| paced.poll(cx, connection)));
        assert!(tokio::time::timeout(Duration::from_secs(30), task).await.unwrap().unwrap() >= due);
        set_paced(true);
        assert!(!is_paced());
    }
}
