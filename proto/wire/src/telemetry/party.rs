//! Who is responsible for a failure. It follows from the reason, so it is the same in every view.

use causeway_model::ReasonCode;

causeway_model::text_enum! {
    /// The party that must change something to prevent a failure.
    pub enum ResponsibleParty {
        /// The calling application.
        Client = "client",
        /// The called application.
        Application = "application",
        /// An access policy, export or route.
        Policy = "policy",
        /// A sidecar or gateway, or its host.
        Mesh = "mesh",
        /// The network between them.
        Network = "network",
    }
}

impl ResponsibleParty {
    /// The party behind a [`FailureCount::reason`](super::FailureCount::reason).
    pub fn of(reason: &str) -> Self {
        if let Some(reason) = ReasonCode::from_text(reason) {
            return Self::of_code(reason);
        }
        // A status, or a reason of a later release.
        match reason.split_once('-') {
            Some(("http" | "grpc" | "upstream", _)) => Self::Application,
            _ => Self::Mesh,
        }
    }

    pub(super) fn of_code(reason: ReasonCode) -> Self {
        match reason {
            ReasonCode::Cancelled
            | ReasonCode::BadRequest
            | ReasonCode::BadPath
            | ReasonCode::Misdirected
            | ReasonCode::BodyTooLarge
            | ReasonCode::HeadTooLarge
            | ReasonCode::HeaderTimeout
            | ReasonCode::UnknownCoding
            | ReasonCode::NotCaptured
            | ReasonCode::ServiceUnknown
            | ReasonCode::PortUnknown
            | ReasonCode::VipUnknown => Self::Client,
            ReasonCode::NoResponse
            | ReasonCode::RequestTimeout
            | ReasonCode::DeadlineExceeded
            | ReasonCode::TcpReset
            | ReasonCode::NoEndpoint
            | ReasonCode::Draining
            | ReasonCode::OutsideReset => Self::Application,
            ReasonCode::Denied
            | ReasonCode::NotExported
            | ReasonCode::NotAWorkload
            | ReasonCode::Revoked
            | ReasonCode::InvalidToken
            | ReasonCode::IssuerUnavailable
            | ReasonCode::LinkRemoved
            | ReasonCode::OutsideMesh
            | ReasonCode::NoRoute
            | ReasonCode::RateLimited
            | ReasonCode::FaultInjected
            | ReasonCode::CircuitOpen
            | ReasonCode::MaxRequests
            | ReasonCode::ConcurrencyLimit
            | ReasonCode::MaxConnections
            | ReasonCode::RewriteFailed
            | ReasonCode::EgressDenied
            | ReasonCode::AuthDenied
            | ReasonCode::AuthUnavailable => Self::Policy,
            ReasonCode::TimedOut
            | ReasonCode::ConnectTimeout
            | ReasonCode::NoGateway
            | ReasonCode::Silent
            | ReasonCode::HelloTimeout
            | ReasonCode::OutsideUnreachable => Self::Network,
            _ if reason.is_upstream_failure() => Self::Application,
            _ => Self::Mesh,
        }
    }
}
