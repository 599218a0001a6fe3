//! The name of a failure, and the party behind it.

use causeway_wire::telemetry::ResponsibleParty;
use std::fmt;

/// Why a request or connection failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FailureReason {
    /// It was refused, broken off or abandoned, for this reason.
    Mesh(&'static str),
    /// The application responded with this 5xx status.
    Http(u16),
    /// The application responded with this gRPC status.
    Grpc(u8),
}

impl FailureReason {
    /// Who is responsible.
    pub fn party(self) -> ResponsibleParty {
        match self {
            Self::Mesh(reason) => ResponsibleParty::of(reason),
            Self::Http(_) | Self::Grpc(_) => ResponsibleParty::Application,
        }
    }
}

impl fmt::Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mesh(reason) => f.write_str(reason),
            Self::Http(status) => write!(f, "http-{status}"),
            Self::Grpc(status) => write!(f, "grpc-{status}"),
        }
    }
}
