//! Why a gateway of a linked cluster could not be dialed.

/// What a failed dial shows, from the most conclusive to the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkDialFault {
    /// The peer does not know this cluster.
    NotLinked,
    /// One side finds the other's certificate expired or not valid yet.
    CertificateTime,
    /// The responder's certificate is from no root of the linked cluster.
    ForeignCluster,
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

impl LinkDialFailure {
    /// Classifies `error` by the reason codes in it, which QUIC passes on only as text.
    pub fn new(error: String) -> Self {
        let fault = error.split("; ").map(classify).min().unwrap_or(LinkDialFault::Unknown);
        Self { fault, error }
    }
}

/// Classifies the error of one address.
fn classify(error: &str) -> LinkDialFault {
    let has = |words| error.contains(words);
    let by_peer = has("the peer refused");
    if error.starts_with("the proxy ") {
        LinkDialFault::Proxy
    } else if has("not-linked") || (by_peer && has("unknown-trust-domain: ")) {
        LinkDialFault::NotLinked
    } else if has("certificate-expired: ") || has("certificate-not-yet-valid: ") {
        LinkDialFault::CertificateTime
    } else if !by_peer && (has("unknown-trust-domain: ") || has("bad-signature: ")) {
        LinkDialFault::ForeignCluster
    } else if has("TLS handshake") {
        LinkDialFault::Refused
    } else if has("none of its addresses resolves") {
        LinkDialFault::Unresolved
    } else {
        LinkDialFault::Unknown
    }
}
