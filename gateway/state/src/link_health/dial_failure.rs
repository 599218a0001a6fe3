//! Why a gateway of a linked cluster could not be dialed.

use causeway_model::ReasonCode;
use causeway_transport::{
    ConnectionError, HandshakeAttemptError, HappyEyeballsError, TlsRefusal, TlsRefusalCause,
    close_reason, tls_refusal,
};
use std::fmt::Display;

/// What a failed dial shows, from the most conclusive to the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkDialFault {
    /// The peer follows another copy of this cluster.
    OtherCopy,
    /// The peer does not know this cluster.
    NotLinked,
    /// One side finds the other's certificate expired or not valid yet.
    CertificateTime,
    /// The responder's certificate is from no root of the linked cluster.
    ForeignCluster,
    /// The peer knows this cluster, but not the root of its certificate.
    UntrustedRoot,
    /// One side refuses the other for another reason.
    Refused,
    /// The gateway has no address that resolves.
    Unresolved,
    /// Nothing responds directly, and the HTTP proxy fails.
    Proxy,
    /// Nothing conclusive, such as a timeout.
    Unknown,
}

/// A failed dial.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkDialFailure {
    /// What it shows.
    pub fault: LinkDialFault,
    /// The error, as in the log.
    pub error: String,
}

impl From<TlsRefusal> for LinkDialFault {
    fn from(refusal: TlsRefusal) -> Self {
        use TlsRefusal::{ByPeer, Local};
        use TlsRefusalCause::{BadSignature, CertificateTime, UnknownTrustDomain};
        match refusal {
            ByPeer(UnknownTrustDomain) => Self::NotLinked,
            ByPeer(CertificateTime) | Local(CertificateTime) => Self::CertificateTime,
            Local(UnknownTrustDomain | BadSignature) => Self::ForeignCluster,
            ByPeer(BadSignature) => Self::UntrustedRoot,
            ByPeer(_) | Local(_) => Self::Refused,
        }
    }
}

impl From<&ConnectionError> for LinkDialFault {
    fn from(error: &ConnectionError) -> Self {
        match close_reason(error) {
            ReasonCode::NotLinked => Self::NotLinked,
            ReasonCode::OtherCopy => Self::OtherCopy,
            _ => tls_refusal(error).map_or(Self::Unknown, Self::from),
        }
    }
}

impl From<HappyEyeballsError> for LinkDialFailure {
    fn from(error: HappyEyeballsError) -> Self {
        let faults = error.attempts.iter().filter_map(|(_, cause)| match cause {
            HandshakeAttemptError::Closed(closed) => Some(LinkDialFault::from(closed)),
            HandshakeAttemptError::NotStarted(_) | HandshakeAttemptError::Timeout(_) => None,
        });
        Self::new(faults.min().unwrap_or(LinkDialFault::Unknown), &error)
    }
}

impl LinkDialFailure {
    /// A failure with the message of `error`.
    pub fn new(fault: LinkDialFault, error: impl Display) -> Self {
        Self { fault, error: error.to_string() }
    }

    /// Joins the messages of two attempts, and keeps the more conclusive fault.
    #[must_use]
    pub fn merge(self, next: Self) -> Self {
        Self { fault: self.fault.min(next.fault), error: [self.error, next.error].join("; ") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn the_most_conclusive_attempt_decides_whatever_the_messages_say() {
        let addr = "192.0.2.1:7443".parse().unwrap();
        let attempts = vec![
            (addr, HandshakeAttemptError::NotStarted("not-linked".to_owned())),
            (addr, HandshakeAttemptError::Timeout(Duration::from_secs(3))),
        ];
        let direct = LinkDialFailure::from(HappyEyeballsError { attempts });
        assert_eq!(direct.fault, LinkDialFault::Unknown);
        let all = direct.merge(LinkDialFailure::new(LinkDialFault::Proxy, "407"));
        let text = "192.0.2.1:7443: not-linked; 192.0.2.1:7443: no answer within 3 s; 407";
        assert_eq!(all, LinkDialFailure::new(LinkDialFault::Proxy, text));
    }
}
