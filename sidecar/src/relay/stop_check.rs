//! Detects that the peer has stopped a stream while the relay neither reads nor writes it.
//!
//! A TCP reset arrives as a stream that is stopped and finished. The relay normally notices that
//! when it reads the end of the stream. It cannot if it has read the end already, or if its
//! application does not accept the data before the end.

use crate::quic_stream::{RelayEnd, check_writable};
use causeway_transport::{DataSendStream, WriteError};
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::Poll;
use std::time::Duration;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A periodic check, shared by both directions of a relay. It only runs when needed, so that idle
/// connections have no timer. Changes take effect when the relay's task is next polled.
#[derive(Debug, Default)]
pub(super) struct StopCheck {
    peer_finished: AtomicBool,
    write_blocked: AtomicBool,
}

impl StopCheck {
    /// Records that everything the peer sent has been delivered.
    pub(super) fn set_peer_finished(&self) {
        self.peer_finished.store(true, Relaxed);
    }

    fn has_peer_finished(&self) -> bool {
        self.peer_finished.load(Relaxed)
    }

    /// Records whether a write to the application is waiting.
    pub(super) fn set_write_blocked(&self, blocked: bool) {
        self.write_blocked.store(blocked, Relaxed);
    }

    /// Resolves when the peer has stopped the stream, or has finished and is gone.
    ///
    /// This polls, because quinn's `stopped` keeps an entry for every locally reset stream until
    /// the connection closes.
    pub(super) async fn stopped(&self, send: &mut DataSendStream) -> RelayEnd {
        loop {
            // needs no waker, because the same task sets the flags
            poll_fn(|_| if self.is_needed() { Poll::Ready(()) } else { Poll::Pending }).await;
            sleep(CHECK_INTERVAL).await;
            match check_writable(send).await {
                Err(error @ WriteError::Stopped(_)) => return error.into(),
                // before that, the reader decides: a complete stream outlives its connection
                Err(error) if self.has_peer_finished() => return error.into(),
                _ => {}
            }
        }
    }

    fn is_needed(&self) -> bool {
        self.has_peer_finished() || self.write_blocked.load(Relaxed)
    }
}
