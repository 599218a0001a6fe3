//! The name of a failure, and the party behind it.

use super::party::ResponsibleParty;
use causeway_model::ReasonCode;
use std::fmt;

const GRPC_DEADLINE_EXCEEDED: u8 = 4;

/// Why a request or connection failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FailureReason {
    /// It was refused, broken off or abandoned, for this reason.
    Mesh(ReasonCode),
    /// The application responded with this 5xx status.
    Http(u16),
    /// The application responded with this gRPC status.
    Grpc(u8),
}

impl FailureReason {
    /// Parses the text in a report. `None` for a reason of a later release.
    pub fn from_text(text: &str) -> Option<Self> {
        match text.split_once('-') {
            Some(("http", status)) => status.parse().ok().map(Self::Http),
            Some(("grpc", status)) => status.parse().ok().map(Self::Grpc),
            _ => ReasonCode::from_text(text).map(Self::Mesh),
        }
    }

    /// Whether the application took too long to respond.
    pub fn is_response_timeout(self) -> bool {
        match self {
            Self::Mesh(reason) => matches!(
                reason,
                ReasonCode::NoResponse
                    | ReasonCode::RequestTimeout
                    | ReasonCode::DeadlineExceeded
                    | ReasonCode::UpstreamTimeout
            ),
            Self::Http(_) => false,
            Self::Grpc(status) => status == GRPC_DEADLINE_EXCEEDED,
        }
    }

    /// Who is responsible.
    pub fn party(self) -> ResponsibleParty {
        match self {
            Self::Mesh(reason) => ResponsibleParty::of_code(reason),
            Self::Http(_) | Self::Grpc(_) => ResponsibleParty::Application,
        }
    }
}

impl fmt::Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mesh(reason) => f.write_str(reason.as_str()),
            Self::Http(status) => write!(f, "http-{status}"),
            Self::Grpc(status) => write!(f, "grpc-{status}"),
        }
    }
}

/// Whether a reported [failure](super::FailureCount::reason) means that the application took too
/// long to respond.
pub fn is_response_timeout(reported: &str) -> bool {
    FailureReason::from_text(reported).is_some_and(FailureReason::is_response_timeout)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_reads_a_failure_as_the_sidecar_meant_it() {
        let codes = ReasonCode::ALL.iter().copied().map(FailureReason::Mesh);
        for failure in codes.chain([FailureReason::Http(503), FailureReason::Grpc(4)]) {
            let text = failure.to_string();
            assert_eq!(FailureReason::from_text(&text), Some(failure));
            assert_eq!(ResponsibleParty::of(&text), failure.party(), "{text}");
        }
    }

    #[test]
    fn a_failure_of_a_later_release_has_a_party() {
        assert_eq!(FailureReason::from_text("upstream-later"), None);
        assert_eq!(ResponsibleParty::of("upstream-later"), ResponsibleParty::Application);
        assert_eq!(ResponsibleParty::of("later"), ResponsibleParty::Mesh);
    }
}
