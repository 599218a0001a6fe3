//! Propagates an HTTP/1.1 client's half-close or reset to the server.
//!
//! The client may have finished sending, like `nc -N`, or may no longer want the response. Only the
//! server can decide which.

use crate::peer::PeerConnection;
use causeway_wire::Message;
use causeway_wire::data::{DataMessage, HalfClosed};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::Notify;

#[derive(Debug, Default)]
struct HalfCloseShared {
    state: Mutex<HalfCloseState>,
    /// Notified if the peer does not support half-close signals.
    unsupported: Notify,
}

#[derive(Debug, Default)]
struct HalfCloseState {
    closed: bool,
    /// The peer and QUIC stream of the open request.
    upstream: Option<(Arc<PeerConnection>, u64)>,
}

/// Notifies the peer serving a request when the client half-closes. Clones share state.
#[derive(Clone, Debug, Default)]
pub(super) struct HalfCloseNotifier(Arc<HalfCloseShared>);

/// Clears the notifier's peer when the request ends.
#[derive(Debug)]
pub(super) struct HalfCloseGuard(HalfCloseNotifier);

impl Drop for HalfCloseGuard {
    fn drop(&mut self) {
        self.0.update(|state| state.upstream = None);
    }
}

impl HalfCloseNotifier {
    /// Records the peer and stream of the open request.
    pub(super) fn set_upstream(&self, peer: &Arc<PeerConnection>, stream: u64) {
        self.update(|state| state.upstream = Some((Arc::clone(peer), stream)));
    }

    /// Returns a guard that lives as long as the request.
    pub(super) fn request(&self) -> HalfCloseGuard {
        HalfCloseGuard(self.clone())
    }

    /// Watches `tcp` for a half-close and notifies the peer. Resolves if the peer is too old for
    /// that: the client then counts as gone, so the server does no useless work.
    pub(super) async fn watch(&self, tcp: &TcpStream) {
        // this interest fires only on close, regardless of unread data
        let _ = tcp.ready(Interest::PRIORITY).await;
        self.update(|state| state.closed = true);
        self.0.unsupported.notified().await;
    }

    fn update(&self, change: impl FnOnce(&mut HalfCloseState)) {
        let mut state = self.0.state.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut state);
        if !state.closed {
            return;
        }
        let Some((peer, stream)) = state.upstream.take() else { return };
        if peer.supports_http_signals() {
            tokio::spawn(async move { send_half_closed(&peer, stream).await });
        } else {
            self.0.unsupported.notify_one();
        }
    }
}

async fn send_half_closed(peer: &PeerConnection, stream: u64) {
    let Ok(message) = DataMessage::from(HalfClosed { stream }).to_frame() else { return };
    // if this fails the peer is gone, which ends the request
    if let Ok((mut send, _)) = peer.connection.open_bi().await
        && send.write_chunk(message).await.is_ok()
    {
        let _ = send.finish();
    }
}
