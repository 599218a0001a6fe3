//! What a peer connection is dialed to: one instance, or any endpoint of a service.

use causeway_model::{ClusterId, ServiceHandle, WorkloadId};
use causeway_runtime::log_span;

/// The target of a peer connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum PeerTarget {
    /// A specific instance.
    Endpoint(ClusterId, WorkloadId),
    /// Any endpoint of a service, picked by the exporting cluster's gateway.
    Service(ClusterId, ServiceHandle),
}

impl PeerTarget {
    /// An id that is the same on every sidecar.
    pub(crate) fn id(self) -> u64 {
        match self {
            Self::Endpoint(_, instance) => instance.0,
            Self::Service(_, handle) => handle.0,
        }
    }

    /// The span of a connection to this target.
    pub(crate) fn log_span(self) -> tracing::Span {
        match self {
            Self::Endpoint(cluster, endpoint) => log_span!("peer", %endpoint, %cluster),
            Self::Service(cluster, _) => log_span!("peer", %cluster),
        }
    }

    /// The target's cluster.
    pub(crate) fn cluster(self) -> ClusterId {
        match self {
            Self::Endpoint(cluster, _) | Self::Service(cluster, _) => cluster,
        }
    }
}
