//! The reasons for which an inbound stream is refused.

use crate::AccessOutcome;
use causeway_model::{PortKey, ReasonCode, ServiceName, SpiffeId, TrustDomain};
use serde::{Deserialize, Serialize};

/// Why a stream was refused. The messages are for the server's operator; the peer gets only the
/// [`RefuseReason::reason`] code.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum RefuseReason {
    /// The peer is not a workload, but a gateway or an identity without a mesh role.
    #[error(
        "peer {peer} is not a workload: only identities of the form \
         spiffe://TD/ns/NAMESPACE/sa/ACCOUNT may open streams"
    )]
    NotAWorkload {
        /// The peer.
        peer: SpiffeId,
    },
    /// This endpoint does not serve the service.
    #[error(
        "service {service} is not served here: the peer's endpoint list is stale, or the service \
         is missing from this workload"
    )]
    ServiceUnknown {
        /// The requested service.
        service: ServiceName,
    },
    /// The service is not exported to the peer's trust domain, whether or not it is served here.
    #[error(
        "service {service} is not exported to trust domain {cluster}: export it to that cluster to \
         allow this"
    )]
    NotExported {
        /// The requested service.
        service: ServiceName,
        /// The peer's trust domain.
        cluster: TrustDomain,
    },
    /// The service has no such port.
    #[error("service {service} has no port {port}: declare it, or correct the client")]
    PortUnknown {
        /// The requested service.
        service: ServiceName,
        /// The requested port.
        port: PortKey,
    },
    /// A request was sent to an opaque port.
    #[error(
        "port {port} of service {service} is declared opaque and accepts no requests: the caller's \
         service data is stale, or another cluster declares the port differently"
    )]
    NoRequests {
        /// The requested service.
        service: ServiceName,
        /// The requested port.
        port: PortKey,
    },
    /// The service's access policies have not been received yet.
    #[error(
        "the access policies of service {service} have not been received from a gateway yet: all \
         traffic is refused until then"
    )]
    PolicyUnknown {
        /// The requested service.
        service: ServiceName,
    },
    /// The service's access policies deny the operation.
    #[error("{} on service {service}: {ruling}", caller.caller_text())]
    Denied {
        /// The caller.
        caller: SpiffeId,
        /// The requested service.
        service: ServiceName,
        /// The cause of the denial.
        ruling: AccessOutcome,
    },
    /// The service's server is outside the mesh, and this workload may not connect to it.
    #[error("the exit for service {service} cannot reach its server: {cause}")]
    ExitClosed {
        /// The requested service.
        service: ServiceName,
        /// Which policies refuse what.
        cause: String,
    },
}

impl RefuseReason {
    /// A stable reason code for logs, metrics and responses to the peer.
    pub fn reason(&self) -> ReasonCode {
        match self {
            Self::NotAWorkload { .. } => ReasonCode::NotAWorkload,
            Self::ServiceUnknown { .. } => ReasonCode::ServiceUnknown,
            Self::NotExported { .. } => ReasonCode::NotExported,
            Self::PortUnknown { .. } => ReasonCode::PortUnknown,
            Self::NoRequests { .. } => ReasonCode::ProtocolViolation,
            Self::PolicyUnknown { .. } => ReasonCode::PolicyUnknown,
            Self::Denied { .. } | Self::ExitClosed { .. } => ReasonCode::Denied,
        }
    }
}
