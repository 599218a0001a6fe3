//! The timer of a QUIC connection.
//!
//! Its deadline moves back and forth with every packet. tokio makes a system call for each earlier
//! deadline, so this timer stays armed for the earliest one, and only then checks for a later one.

use causeway_runtime::workers::current_worker;
use quinn::AsyncTimer;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;
use tokio::time::{Sleep, sleep_until};

#[derive(Debug)]
pub(super) struct LazyTimer {
    deadline: tokio::time::Instant,
    /// Never later than `deadline`.
    sleep: Pin<Box<Sleep>>,
    /// The worker that `sleep` is registered with.
    worker: usize,
}

impl LazyTimer {
    pub(super) fn new(deadline: Instant) -> Self {
        let deadline = deadline.into();
        Self { deadline, sleep: Box::pin(sleep_until(deadline)), worker: current_worker() }
    }
}

impl AsyncTimer for LazyTimer {
    fn reset(mut self: Pin<&mut Self>, deadline: Instant) {
        self.deadline = deadline.into();
        if self.worker != current_worker() {
            *self = Self::new(deadline);
        } else if self.deadline < self.sleep.deadline() {
            self.sleep.as_mut().reset(deadline.into());
        }
    }

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { deadline, sleep, .. } = self.get_mut();
        loop {
            ready!(Future::poll(sleep.as_mut(), cx));
            if sleep.deadline() >= *deadline {
                return Poll::Ready(());
            }
            sleep.as_mut().reset(*deadline);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use std::time::Duration;

    #[tokio::test]
    async fn it_expires_at_the_last_deadline_whether_that_is_earlier_or_later() {
        for (first, last) in [(1, 30), (3_600_000, 30)] {
            let [first, last] = [first, last].map(|ms| Instant::now() + Duration::from_millis(ms));
            let mut timer = Box::pin(LazyTimer::new(first));
            timer.as_mut().reset(last);
            let expired = poll_fn(|cx| timer.as_mut().poll(cx));
            tokio::time::timeout(Duration::from_secs(30), expired).await.unwrap();
            assert!(Instant::now() >= last);
        }
    }
}
