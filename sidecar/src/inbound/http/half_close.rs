//! Passes a client's half-close on to the application.

use crate::access_log::AccessLogEntry;
use crate::caller_exit::UPLOAD_GRACE;
use causeway_http::HalfCloseHandle;
use parking_lot::Mutex;
use std::future::pending;
use std::sync::OnceLock;
use std::time::Instant;
use tokio::sync::Notify;
use tokio::time::timeout;

/// Knows the connection that a request was last sent on.
#[derive(Debug, Default)]
pub(crate) struct HalfCloseForwarder {
    connection: Mutex<Option<HalfCloseHandle>>,
    changed: Notify,
    /// When the client half-closed.
    closed_at: OnceLock<Instant>,
}

impl HalfCloseForwarder {
    /// Sets the request's connection; `None` if it is shared, and so cannot be half-closed.
    pub(crate) fn set_connection(&self, connection: Option<HalfCloseHandle>) {
        *self.connection.lock() = connection;
        self.changed.notify_one();
    }

    /// Tells `access` when the client half-closed, if it has.
    pub(crate) fn record(&self, access: &mut AccessLogEntry) {
        access.wait().into_iter().for_each(|wait| wait.half_closed = self.closed_at.get().copied());
    }

    /// Lets a slow application read the rest of a request whose client has closed normally.
    pub(crate) async fn finish_upload(&self) {
        let connection = self.connection.lock().clone();
        if self.closed_at.get().is_some()
            && let Some(connection) = connection
            && timeout(UPLOAD_GRACE, connection.wait_written()).await.is_err()
        {
            tracing::debug!("discarding the rest of a request that the application does not read");
        }
    }

    /// Half-closes the application's connection once the client has `closed` its own.
    pub(crate) async fn forward(&self, closed: impl Future) -> ! {
        closed.await;
        self.closed_at.get_or_init(Instant::now);
        loop {
            let connection = self.connection.lock().clone();
            let ended = async {
                if let Some(connection) = connection {
                    connection.after_request().await;
                }
                pending().await
            };
            tokio::select! {
                never = ended => return never,
                // the request may be resent on another connection
                () = self.changed.notified() => {}
            }
        }
    }
}
