//! What a client of HTTP/1.1 means that closes its half of a connection while it waits for a response, or resets it: perhaps that it has said
//! all, as `nc -N` does, and perhaps that it wants no response. Only its server can judge that, so that it is told in the same way.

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
    /// The peer cannot be told.
    unsupported: Notify,
}

#[derive(Debug, Default)]
struct HalfCloseState {
    closed: bool,
    /// Who answers the request that is open, and on which QUIC stream.
    upstream: Option<(Arc<PeerConnection>, u64)>,
}

/// Tells the peer that answers a request whether its client has closed its half of the connection. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct HalfCloseNotifier(Arc<HalfCloseShared>);

/// A request of a client that may close its half of the connection.
#[derive(Debug)]
pub(super) struct HalfCloseGuard(HalfCloseNotifier);

impl Drop for HalfCloseGuard {
    fn drop(&mut self) {
        self.0.update(|state| state.upstream = None);
    }
}

impl HalfCloseNotifier {
    /// `peer` answers the request that is open, on `stream`.
    pub(super) fn set_upstream(&self, peer: &Arc<PeerConnection>, stream: u64) {
        self.update(|state| state.upstream = Some((Arc::clone(peer), stream)));
    }

    /// A request that is open while this lives.
    pub(super) fn request(&self) -> HalfCloseGuard {
        HalfCloseGuard(self.clone())
    }

    /// Tells when the client has closed its half of `tcp`. Resolves if the peer is of a release that cannot be told: the client is taken for
    /// gone then, or the server would work for nobody.
    pub(super) async fn watch(&self, tcp: &TcpStream) {
        // of this interest only the end is ever reported, however much there is to read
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
    // who cannot be told is gone, which ends the request
    if let Ok((mut send, _)) = peer.connection.open_bi().await
        && send.write_chunk(message).await.is_ok()
    {
        let _ = send.finish();
    }
}
