//! Application error codes for closing connections and streams (RFC 9000 section 20.2).

use causeway_model::ReasonCode;

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $value:literal, $meaning:literal;)*) => {
        /// Why a connection was closed, or a stream refused, reset or stopped.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum CloseCode {
            $($(#[$doc])* $name,)*
        }

        impl CloseCode {
            /// Every code.
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// The number on the wire.
            pub const fn code(self) -> u32 {
                match self { $(Self::$name => $value),* }
            }

            /// A stable reason code for logs, metrics and HTTP responses.
            pub const fn reason(self) -> ReasonCode {
                match self { $(Self::$name => ReasonCode::$name),* }
            }

            /// A human-readable explanation, in which "it" is the side that sent the code.
            pub const fn meaning(self) -> &'static str {
                match self { $(Self::$name => $meaning),* }
            }

            /// Looks up a code by number. `None` for codes of later releases.
            pub fn from_code(code: u64) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| u64::from(known.code()) == code)
            }

            /// Whether connecting to the application failed, so that it received nothing.
            pub fn is_undelivered(self) -> bool {
                matches!(
                    self, Self::UpstreamRefused | Self::UpstreamTimeout | Self::UpstreamUnreachable
                )
            }

            /// Looks up a code by its reason.
            pub fn from_reason(reason: ReasonCode) -> Option<Self> {
                Self::ALL.iter().copied().find(|known| known.reason() == reason)
            }
        }
    };
}

codes! {
    /// Normal completion.
    Done = 0,
        "it has finished";
    /// The process is shutting down.
    GoingAway = 1,
        "it is shutting down";
    /// The peer violated the protocol.
    ProtocolViolation = 2,
        "it received a message that violates the protocol; the two releases may be incompatible";
    /// The certificate's role may not use this protocol.
    WrongRole = 3,
        "the certificate's role is not allowed to do this";
    /// The certificate has an unexpected identity.
    WrongIdentity = 4,
        "the certificate has an unexpected identity";
    /// The trust domain does not belong to a linked cluster.
    NotLinked = 5,
        "the trust domain does not belong to a linked cluster";
    /// The token is unknown, used, expired, revoked or for another purpose.
    TokenRefused = 6,
        "the token is unknown, used, expired, revoked or for another purpose";
    /// The link was removed.
    LinkRemoved = 7,
        "the link between the clusters was removed";
    /// The instance at the other end is gone.
    InstanceGone = 8,
        "the workload has stopped";
    /// The hello did not arrive in time.
    HelloTimeout = 9,
        "the first message did not arrive in time";
    /// A newer connection from the same peer replaced this one.
    Superseded = 10,
        "a newer connection replaced this one";
    /// A limit on connections, streams or memory was reached.
    Overloaded = 11,
        "it reached a limit on connections, streams or memory";
    /// An internal error.
    Internal = 12,
        "it had an internal error, see its log";
    /// The peer's certificate was revoked.
    Revoked = 13,
        "the certificate was revoked";
    /// The sender follows another copy of the peer's cluster.
    OtherCopy = 14,
        "it follows another copy of this cluster";

    /// The TCP connection behind the stream was reset by the application or its peer.
    TcpReset = 32,
        "the TCP connection was reset";
    /// The workload does not serve this service.
    ServiceUnknown = 33,
        "the workload does not serve this service";
    /// The service does not have this port.
    PortUnknown = 34,
        "the workload does not serve this port of the service";
    /// The service is not exported to the caller's cluster.
    NotExported = 35,
        "the service is not exported to the cluster of the caller";
    /// The application behind the sidecar refused the connection.
    UpstreamRefused = 36,
        "nothing is listening on the endpoint's application port: start the application, or \
         correct its address in --serve";
    /// The application behind the sidecar did not accept the connection in time.
    UpstreamTimeout = 37,
        "the endpoint's application did not accept the connection in time";
    /// The application behind the sidecar could not be reached for another reason.
    UpstreamUnreachable = 38,
        "the endpoint's application is unreachable, see its sidecar's log for the cause";
    /// An access policy denies the caller.
    Denied = 39,
        "the service's access policies deny it";
    /// The workload accepts no new streams.
    Draining = 40,
        "it is draining and accepts no new streams";
    /// The caller is not a workload, so it may not open streams.
    NotAWorkload = 41,
        "the caller does not have a workload identity";
    /// The caller's deadline has passed.
    DeadlineExceeded = 42,
        "the caller's deadline passed";
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn codes_and_reasons_are_unique_and_round_trip() {
        let numbers: BTreeSet<u32> = CloseCode::ALL.iter().map(|c| c.code()).collect();
        let reasons: BTreeSet<ReasonCode> = CloseCode::ALL.iter().map(|c| c.reason()).collect();
        assert_eq!((numbers.len(), reasons.len()), (CloseCode::ALL.len(), CloseCode::ALL.len()));
        for &code in CloseCode::ALL {
            assert_eq!(CloseCode::from_code(code.code().into()), Some(code));
            assert_eq!(CloseCode::from_reason(code.reason()), Some(code));
        }
        assert_eq!(CloseCode::from_code(1 << 40), None);
        let words = CloseCode::ALL.iter().all(|code| code.meaning().split(' ').count() > 2);
        assert!(words, "a meaning says more than the reason");
    }
}
