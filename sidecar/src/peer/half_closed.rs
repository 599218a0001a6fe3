//! Half-close signals received for inbound requests.

use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::pin::pin;
use tokio::sync::Notify;

/// Maximum number of stored signals. A signal that arrives after its request ended is never
/// consumed.
const MAX_STREAMS: usize = 1024;

/// One peer's half-closed requests, by QUIC stream id.
#[derive(Debug, Default)]
pub(crate) struct HalfClosedStreams {
    streams: Mutex<BTreeSet<u64>>,
    notify: Notify,
}

impl HalfClosedStreams {
    /// Records that the client on `stream` has half-closed.
    pub(crate) fn insert(&self, stream: u64) {
        let mut streams = self.streams.lock();
        if streams.len() >= MAX_STREAMS {
            streams.pop_first();
        }
        streams.insert(stream);
        drop(streams);
        self.notify.notify_waiters();
    }

    /// Resolves when the client on `stream` has half-closed.
    pub(crate) async fn wait_for(&self, stream: u64) {
        loop {
            let mut notify = pin!(self.notify.notified());
            // register before checking, so that no notification is missed
            notify.as_mut().enable();
            if self.streams.lock().remove(&stream) {
                return;
            }
            notify.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::time::timeout;

    #[tokio::test(start_paused = true)]
    async fn a_half_close_reaches_only_its_own_request() {
        let notified = HalfClosedStreams::default();
        let mut first = pin!(notified.wait_for(1));
        assert!(timeout(Duration::from_secs(1), &mut first).await.is_err());
        notified.insert(2);
        assert!(timeout(Duration::from_secs(1), &mut first).await.is_err());
        notified.insert(1);
        first.await;
        // A signal that arrived before the wait also counts.
        notified.wait_for(2).await;
    }

    #[test]
    fn stored_signals_are_bounded() {
        let notified = HalfClosedStreams::default();
        (0..5000).for_each(|stream| notified.insert(stream));
        assert_eq!(notified.streams.lock().len(), MAX_STREAMS);
    }
}
