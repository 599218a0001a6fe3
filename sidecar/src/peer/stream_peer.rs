//! The other end of a stream, for code that works with and without a QUIC connection.

use super::half_closed::HalfClosedStreams;
use super::{LocalClose, LocalIngress, PeerConnection, StalledReaders};
use causeway_http::StallTracker;
use causeway_model::{ClusterId, Locality, SpiffeId, WorkloadId};
use causeway_wire::data::{DataMessage, HTTP_SIGNALS, WorkloadDescription};
use http::HeaderValue;
use std::fmt;
use std::sync::Arc;

/// The other end of a stream. The methods are those of [`PeerConnection`].
#[derive(Clone)]
pub(crate) enum StreamPeer {
    /// Another process, over QUIC.
    Sidecar(Arc<PeerConnection>),
    /// The other proxy of this ingress. It is always reachable, and of the same release.
    Ingress(Arc<LocalIngress>),
}

impl StreamPeer {
    /// The connection, if there is one.
    pub(crate) fn sidecar(&self) -> Option<&Arc<PeerConnection>> {
        match self {
            Self::Sidecar(peer) => Some(peer),
            Self::Ingress(_) => None,
        }
    }

    pub(crate) fn cluster(&self) -> ClusterId {
        match self {
            Self::Sidecar(peer) => peer.cluster,
            Self::Ingress(ingress) => ingress.cluster,
        }
    }

    pub(crate) fn instance(&self) -> WorkloadId {
        match self {
            Self::Sidecar(peer) => peer.instance,
            Self::Ingress(ingress) => ingress.instance,
        }
    }

    pub(crate) fn identity(&self) -> &SpiffeId {
        match self {
            Self::Sidecar(peer) => &peer.identity,
            Self::Ingress(ingress) => ingress.caller.id(),
        }
    }

    pub(crate) fn locality(&self) -> Option<Arc<Locality>> {
        match self {
            Self::Sidecar(peer) => peer.locality.get().cloned(),
            Self::Ingress(ingress) => Some(Arc::clone(&ingress.locality)),
        }
    }

    pub(crate) fn description(&self) -> Option<Arc<WorkloadDescription>> {
        match self {
            Self::Sidecar(peer) => peer.description.get().cloned(),
            Self::Ingress(ingress) => Some(Arc::clone(&ingress.description)),
        }
    }

    /// The header value that tells the application of `own` who calls it.
    pub(crate) fn identity_header(&self, own: &SpiffeId) -> Option<HeaderValue> {
        match self {
            Self::Sidecar(peer) => peer.identity_header.get(own, self.identity()),
            Self::Ingress(ingress) => ingress.identity_header.get(own, self.identity()),
        }
    }

    pub(crate) fn half_closed(&self) -> &HalfClosedStreams {
        match self {
            Self::Sidecar(peer) => &peer.half_closed,
            Self::Ingress(ingress) => &ingress.half_closed,
        }
    }

    pub(crate) fn signal(&self, message: impl Into<DataMessage>) {
        match self {
            Self::Sidecar(peer) => peer.signal(message),
            Self::Ingress(ingress) => ingress.signal(&message.into()),
        }
    }

    /// Whether it has this version of `causeway-data/1`.
    pub(crate) fn supports(&self, protocol: u16) -> bool {
        self.sidecar().is_none_or(|peer| peer.protocol >= protocol)
    }

    pub(crate) fn supports_http_signals(&self) -> bool {
        self.supports(HTTP_SIGNALS)
    }

    pub(crate) fn local_close(&self) -> Option<&LocalClose> {
        self.sidecar()?.local_close()
    }

    /// `None` in memory, where streams share no window.
    pub(crate) fn readers(&self) -> Option<&StalledReaders> {
        Some(&self.sidecar()?.readers)
    }

    pub(crate) fn expect_ack(&self) {
        if let Self::Sidecar(peer) = self {
            peer.expect_ack();
        }
    }

    pub(crate) async fn wait_handshake(&self) -> bool {
        match self {
            Self::Sidecar(peer) => peer.wait_handshake().await,
            Self::Ingress(_) => true,
        }
    }
}

impl StallTracker for StreamPeer {
    fn needs_tracking(&self) -> bool {
        self.readers().is_some_and(|readers| !readers.flow_control().uses_credit())
    }

    async fn track_stall(&self) -> ! {
        match self.readers() {
            Some(readers) => readers.track_stall().await,
            None => std::future::pending().await,
        }
    }
}

impl fmt::Display for StreamPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "endpoint {} of cluster {}", self.instance(), self.cluster())
    }
}

impl fmt::Debug for StreamPeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StreamPeer({self}, {})", self.identity())
    }
}
