//! Who is responsible for a failure. It follows from the reason, so it is the same in every view.

/// The reason of a call whose caller gave up before a response was due.
pub const CANCELLED: &str = "cancelled";
/// The reason of a call whose caller gave up because the application did not respond.
pub const NO_RESPONSE: &str = "no-response";

/// The party that must change something to prevent a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResponsibleParty {
    /// The calling application.
    Client,
    /// The called application.
    Application,
    /// An access policy, export or route.
    Policy,
    /// A sidecar or gateway, or its host.
    Mesh,
    /// The network between them.
    Network,
}

impl ResponsibleParty {
    /// The party behind a [`FailureCount::reason`](super::FailureCount::reason).
    pub fn of(reason: &str) -> Self {
        match reason {
            CANCELLED | "bad-request" | "bad-path" | "misdirected" | "body-too-large"
            | "head-too-large" | "header-timeout" | "unknown-coding" | "not-captured"
            | "service-unknown" | "port-unknown" | "vip-unknown" => Self::Client,
            NO_RESPONSE | "request-timeout" | "deadline-exceeded" | "tcp-reset" | "no-endpoint"
            | "draining" | "outside-reset" => Self::Application,
            "denied" | "not-exported" | "not-a-workload" | "revoked" | "invalid-token"
            | "link-removed" | "outside-mesh" | "no-route" | "rate-limited" | "fault-injected"
            | "circuit-open" | "max-requests" | "concurrency-limit" | "max-connections"
            | "rewrite-failed" | "egress-denied" | "auth-denied" | "auth-unavailable" => {
                Self::Policy
            }
            "timed-out"
            | "connect-timeout"
            | "no-gateway"
            | "silent"
            | "hello-timeout"
            | "outside-unreachable" => Self::Network,
            _ => match reason.split_once('-') {
                Some(("http" | "grpc" | "upstream", _)) => Self::Application,
                _ => Self::Mesh,
            },
        }
    }

    /// Its name in metrics, logs and the admin API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Application => "application",
            Self::Policy => "policy",
            Self::Mesh => "mesh",
            Self::Network => "network",
        }
    }
}

/// Whether a failure with `reason` means that the application took too long to respond.
pub fn is_response_timeout(reason: &str) -> bool {
    matches!(
        reason,
        NO_RESPONSE | "request-timeout" | "deadline-exceeded" | "upstream-timeout" | "grpc-4"
    )
}
