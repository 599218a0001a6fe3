//! Passes a client's half-close on to the application.

use crate::peer::PeerConnection;
use causeway_http::HalfCloseHandle;
use std::convert::Infallible;
use std::future::pending;
use std::sync::{Mutex, PoisonError};
use tokio::sync::Notify;

/// Knows the connection that a request was last sent on.
#[derive(Debug, Default)]
pub(super) struct HalfCloseForwarder {
    connection: Mutex<Option<HalfCloseHandle>>,
    changed: Notify,
}

impl HalfCloseForwarder {
    /// Sets the request's connection; `None` if it is shared, and so cannot be half-closed.
    pub(super) fn set_connection(&self, connection: Option<HalfCloseHandle>) {
        *self.connection.lock().unwrap_or_else(PoisonError::into_inner) = connection;
        self.changed.notify_one();
    }

    /// Half-closes the application's connection when the client of the request on `stream` does.
    pub(super) async fn forward(&self, peer: &PeerConnection, stream: u64) -> Infallible {
        peer.half_closed.wait_for(stream).await;
        loop {
            let connection = self.connection.lock().unwrap_or_else(PoisonError::into_inner).clone();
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
