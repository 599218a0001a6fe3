//! The way from an ingress to the inbound proxy of its own process.

use super::half_closed::HalfClosedStreams;
use super::identity_header::IdentityHeader;
use super::{MeshMembership, PeerTarget};
use crate::quic_stream::StreamHalves;
use causeway_model::{ClusterId, Locality, WorkloadId};
use causeway_policy::Caller;
use causeway_transport::memory_stream;
use causeway_wire::Message;
use causeway_wire::data::{DataMessage, WorkloadDescription};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

type AcceptStream = dyn Fn(Arc<LocalIngress>, StreamHalves) + Send + Sync;

/// An ingress as the caller of its backends without a sidecar, and as their only endpoint. Its
/// streams stay in memory, so they need no connection, encryption or gateway.
pub(crate) struct LocalIngress {
    pub(crate) caller: Caller,
    pub(super) cluster: ClusterId,
    pub(super) instance: WorkloadId,
    pub(super) locality: Arc<Locality>,
    pub(super) description: Arc<WorkloadDescription>,
    pub(super) identity_header: IdentityHeader,
    pub(super) half_closed: HalfClosedStreams,
    opened: AtomicU64,
    accept: Box<AcceptStream>,
}

impl LocalIngress {
    /// `accept` gets the inbound end of each stream.
    pub(crate) fn new(
        own: &MeshMembership,
        accept: impl Fn(Arc<Self>, StreamHalves) + Send + Sync + 'static,
    ) -> Self {
        Self {
            caller: Caller::own_ingress(own.svid.current().id().clone()),
            cluster: own.cluster,
            instance: own.instance,
            locality: Arc::new(own.locality.clone()),
            description: Arc::new(own.description.clone()),
            identity_header: IdentityHeader::default(),
            half_closed: HalfClosedStreams::default(),
            opened: AtomicU64::new(0),
            accept: Box::new(accept),
        }
    }

    /// The endpoint that it stands for.
    pub(crate) fn target(&self) -> PeerTarget {
        PeerTarget::Endpoint(self.cluster, self.instance)
    }

    /// Opens a stream, and returns its outbound end.
    pub(crate) fn open(self: &Arc<Self>) -> StreamHalves {
        let [outbound, inbound] = memory_stream(self.opened.fetch_add(1, Relaxed));
        (self.accept)(Arc::clone(self), inbound);
        outbound
    }

    /// Sends `message` on a stream of its own.
    pub(super) fn signal(self: &Arc<Self>, message: &DataMessage) {
        let frame = match message.to_frame() {
            Ok(frame) => frame,
            Err(error) => return tracing::debug!(%error, "cannot signal the inbound proxy"),
        };
        let (mut send, _) = self.open();
        tokio::spawn(async move { send.write_chunk(frame).await });
    }
}
