//! What an HTTP/1.1 client's connection means for its requests, which travel on separate streams.
//!
//! A half-close is passed on to the server, and a request whose client has left is released. A
//! connection that logs in with NTLM or Negotiate is pinned to one connection to the application.

use crate::access_log::CallerExit;
use crate::caller_exit::{RequestDelivery, wait_caller_gone};
use crate::peer::{PeerTarget, StreamPeer};
use causeway_http::{PINNED_CONNECTION, PipeliningFlag, RequestHead, binds_connection};
use causeway_runtime::memory::unread_bytes;
use causeway_wire::data::{HalfClosed, PINNED_CONNECTIONS, StreamHeader, UnpinConnection};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

#[derive(Debug, Default)]
struct ClientConnectionShared {
    state: Mutex<ClientConnectionState>,
    changed: Notify,
    exit: CallerExit,
    pipelining: PipeliningFlag,
}

#[derive(Debug, Default)]
struct ClientConnectionState {
    is_half_closed: bool,
    /// The peer and QUIC stream of the open request, until it has been told of the half-close.
    upstream: Option<(StreamPeer, u64)>,
    /// Whether that peer is too old to be told.
    is_unsupported: bool,
    delivery: RequestDelivery,
    /// When the open request began, if that was after the half-close.
    late_start: Option<Instant>,
    /// The value of [`PINNED_CONNECTION`]. It is random, so that no other client can name it.
    pin: Option<u64>,
    pinned: Option<PinnedEndpoint>,
}

/// The endpoint that has a pinned connection.
#[derive(Debug)]
struct PinnedEndpoint {
    target: PeerTarget,
    peer: StreamPeer,
    release: UnpinConnection,
}

impl PinnedEndpoint {
    fn unpin(self) {
        if self.peer.supports(PINNED_CONNECTIONS) {
            self.peer.signal(self.release);
        }
    }
}

/// The connection of an HTTP/1.1 client. Clones share state.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientConnection(Arc<ClientConnectionShared>);

/// Clears the state of a request when it ends.
#[derive(Debug)]
pub(super) struct ClientRequestGuard(ClientConnection);

impl Drop for ClientRequestGuard {
    fn drop(&mut self) {
        self.0.update(|state| {
            state.upstream = None;
            state.delivery = RequestDelivery::Pending;
        });
    }
}

impl ClientConnection {
    /// The flag for the client's socket. Later requests delay the release of the open one.
    pub(super) fn pipelining_flag(&self) -> PipeliningFlag {
        self.0.pipelining.clone()
    }

    /// Returns a guard that lives as long as the request.
    pub(super) fn request(&self) -> ClientRequestGuard {
        // the upload of the previous one may have outlasted its response
        self.update(|state| {
            state.delivery = RequestDelivery::Pending;
            state.late_start = state.is_half_closed.then(Instant::now);
        });
        ClientRequestGuard(self.clone())
    }

    /// Set when the client has left.
    pub(super) fn exit(&self) -> CallerExit {
        Arc::clone(&self.0.exit)
    }

    /// Marks `head` for the pinned connection, if it or an earlier request logs in.
    pub(super) fn pin(&self, head: &mut RequestHead) {
        let mut state = self.0.state.lock();
        if state.pin.is_some() || binds_connection(&head.headers) {
            head.add_mesh_header(PINNED_CONNECTION, *state.pin.get_or_insert_with(rand::random));
        }
    }

    pub(super) fn is_pinned(&self) -> bool {
        self.0.state.lock().pin.is_some()
    }

    /// The endpoint that has the pinned connection.
    pub(super) fn pinned_endpoint(&self) -> Option<PeerTarget> {
        self.0.state.lock().pinned.as_ref().map(|pinned| pinned.target)
    }

    /// Records that the open request goes to `peer`. A half-close is signalled for `stream`.
    pub(super) fn set_upstream(
        &self,
        peer: &StreamPeer,
        header: &StreamHeader,
        stream: Option<u64>,
    ) {
        self.update(|state| {
            state.upstream = stream.map(|stream| (peer.clone(), stream));
            let pinned = state.pin.map(|id| PinnedEndpoint {
                target: PeerTarget::Endpoint(peer.cluster(), peer.instance()),
                peer: peer.clone(),
                release: UnpinConnection { service: header.service.clone(), port: header.port, id },
            });
            let is_left = |old: &PinnedEndpoint| {
                pinned
                    .as_ref()
                    .is_some_and(|new| (new.target, &new.release) != (old.target, &old.release))
            };
            // a later return must not resume the earlier login
            if let Some(left) = state.pinned.take().filter(is_left) {
                left.unpin();
            }
            state.pinned = pinned;
        });
    }

    /// Records that the peer has accepted the request, and that its `body_bytes` are all sent.
    pub(super) fn set_sent(&self, body_bytes: u64) {
        self.set_delivery(RequestDelivery::Sent { at: Instant::now(), body_bytes });
    }

    pub(super) fn set_delivery(&self, delivery: RequestDelivery) {
        self.update(|state| state.delivery = delivery);
    }

    /// Runs the server of `tcp` until it ends, or its client has left.
    pub(super) async fn serve<T>(
        &self,
        tcp: &TcpStream,
        server: Pin<&mut impl Future<Output = Option<T>>>,
    ) -> Option<T> {
        let refusal = tokio::select! {
            biased;
            refusal = server => refusal,
            () = self.watch(tcp) => None,
        };
        self.unpin();
        refusal
    }

    /// Passes a half-close of `tcp` on. Resolves when the open request should be released.
    async fn watch(&self, tcp: &TcpStream) {
        // this interest fires only on close, regardless of unread data
        let _ = tcp.ready(Interest::PRIORITY).await;
        self.update(|state| state.is_half_closed = true);
        // the client then counts as gone, so that the server does no useless work
        let unsupported = async {
            while !self.0.state.lock().is_unsupported {
                self.0.changed.notified().await;
            }
        };
        tokio::select! {
            () = unsupported => return,
            () = Box::pin(wait_caller_gone(tcp)) => {}
        }
        let left = Instant::from(*self.0.exit.get_or_init(std::time::Instant::now));
        let release_at = || {
            let state = self.0.state.lock();
            let since = state.late_start.map_or(left, |start| start.max(left));
            let open = state.delivery.release_at(since);
            let later = RequestDelivery::Pending.release_at(since);
            if self.0.pipelining.is_set() || unread_bytes(tcp) > 0 { open.max(later) } else { open }
        };
        while timeout_at(release_at(), self.0.changed.notified()).await.is_ok() {}
    }

    /// Releases the pinned connection, after the last request.
    fn unpin(&self) {
        if let Some(pinned) = self.0.state.lock().pinned.take() {
            pinned.unpin();
        }
    }

    fn update(&self, change: impl FnOnce(&mut ClientConnectionState)) {
        let mut state = self.0.state.lock();
        change(&mut state);
        if !state.is_half_closed {
            return;
        }
        match state.upstream.take() {
            Some((peer, stream)) if peer.supports_http_signals() => {
                peer.signal(HalfClosed { stream });
            }
            upstream => state.is_unsupported |= upstream.is_some(),
        }
        self.0.changed.notify_one();
    }
}
