//! Stops reading the socket while a connection on another worker falls behind.
//!
//! quinn queues a connection's packets without a limit. On one thread, processing them delays the
//! next read, and the kernel drops the excess. Between threads, the reader has to wait instead.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};

/// A connection is behind if so many polls in a row leave packets. A poll takes up to 128.
const MAX_UNFINISHED_POLLS: u32 = 4;

/// The connections that are behind.
#[derive(Debug, Default)]
pub(super) struct ReceiveBacklog {
    connections: AtomicUsize,
    reader: Mutex<Option<Waker>>,
}

impl ReceiveBacklog {
    /// Ready if there are none.
    #[inline]
    pub(super) fn poll_empty(&self, cx: &Context<'_>) -> Poll<()> {
        let is_empty = || self.connections.load(SeqCst) == 0;
        if is_empty() {
            return Poll::Ready(());
        }
        self.replace_reader(Some(cx.waker().clone()));
        if is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }

    fn replace_reader(&self, reader: Option<Waker>) -> Option<Waker> {
        std::mem::replace(&mut self.reader.lock().unwrap_or_else(PoisonError::into_inner), reader)
    }
}

/// Follows the task of one connection.
pub(super) struct BacklogReporter {
    backlog: Arc<ReceiveBacklog>,
    unfinished_polls: u32,
}

impl BacklogReporter {
    pub(super) fn new(backlog: &Arc<ReceiveBacklog>) -> Self {
        Self { backlog: Arc::clone(backlog), unfinished_polls: 0 }
    }

    #[inline]
    pub(super) fn record_poll(&mut self, is_finished: bool) {
        if !is_finished {
            self.unfinished_polls = self.unfinished_polls.saturating_add(1);
            if self.unfinished_polls == MAX_UNFINISHED_POLLS {
                self.backlog.connections.fetch_add(1, SeqCst);
            }
        } else if std::mem::take(&mut self.unfinished_polls) >= MAX_UNFINISHED_POLLS {
            self.backlog.connections.fetch_sub(1, SeqCst);
            self.backlog.replace_reader(None).into_iter().for_each(Waker::wake);
        }
    }
}

impl Drop for BacklogReporter {
    fn drop(&mut self) {
        self.record_poll(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;

    #[tokio::test]
    async fn reading_waits_until_each_connection_has_caught_up_or_ended() {
        let backlog = Arc::new(ReceiveBacklog::default());
        let mut reporters = [(); 2].map(|()| BacklogReporter::new(&backlog));
        for polls in 0..10 {
            let is_ready = backlog.poll_empty(&Context::from_waker(Waker::noop())).is_ready();
            assert_eq!(is_ready, polls < MAX_UNFINISHED_POLLS);
            reporters.iter_mut().for_each(|reporter| reporter.record_poll(false));
        }
        let reader = tokio::spawn(poll_fn(move |cx| backlog.poll_empty(cx)));
        reporters[0].record_poll(true);
        tokio::task::yield_now().await;
        assert!(!reader.is_finished());
        drop(reporters);
        tokio::time::timeout(std::time::Duration::from_secs(30), reader).await.unwrap().unwrap();
    }
}
