//! Errors of virtual address lookups.

use causeway_model::{MaybeKnown, ReasonCode};
use causeway_wire::view::Refusal;

/// Why a virtual address lookup failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum VipQueryError {
    /// The service does not exist in this or a linked cluster, or the address is not allocated.
    #[error("{message}")]
    Unknown {
        /// The gateway's stable reason code: `service-unknown`, `link-unknown` or `vip-unknown`.
        reason: MaybeKnown<ReasonCode>,
        /// The gateway's message for the operator.
        message: String,
    },
    /// The query was refused for another reason.
    #[error("no virtual address ({reason}): {message}")]
    Refused {
        /// The stable reason code.
        reason: MaybeKnown<ReasonCode>,
        /// The message for the operator.
        message: String,
    },
    /// No gateway is reachable.
    #[error(
        "no gateway is reachable: uncached names have no virtual address until one is back; check \
         the gateways and the network path to them"
    )]
    NoGateway,
    /// No gateway responded in time.
    #[error(
        "no gateway responded within 2 s: the registry may have no leader, or the gateways may be \
         overloaded; try again"
    )]
    Timeout,
}

impl VipQueryError {
    /// The stable reason code for logs, metrics and responses. A refusal keeps the gateway's code.
    pub fn reason(&self) -> &str {
        match self {
            Self::Unknown { reason, .. } | Self::Refused { reason, .. } => reason.as_str(),
            Self::NoGateway => "no-gateway",
            Self::Timeout => "timeout",
        }
    }

    /// The error for too many concurrent queries from this sidecar.
    pub(in crate::client) fn too_many() -> Self {
        let most = causeway_wire::control::MAX_PENDING_VIP_REQUESTS;
        let message = format!("{most} virtual address queries are pending: try again later");
        Self::Refused { reason: ReasonCode::Overloaded.into(), message }
    }
}

impl From<Refusal> for VipQueryError {
    fn from(refusal: Refusal) -> Self {
        let Refusal { reason, message, .. } = refusal;
        if is_unknown_reason(&reason) {
            Self::Unknown { reason, message }
        } else {
            Self::Refused { reason, message }
        }
    }
}

/// Whether the refusal `reason` means that the requested item does not exist.
pub(in crate::client) fn is_unknown_reason(reason: &MaybeKnown<ReasonCode>) -> bool {
    reason.is_any_of(&[
        ReasonCode::ServiceUnknown,
        ReasonCode::LinkUnknown,
        ReasonCode::VipUnknown,
        ReasonCode::EndpointUnknown,
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_names_are_distinguished_from_other_refusals() {
        let error = |reason: &str| {
            VipQueryError::from(Refusal {
                request: 1,
                reason: reason.into(),
                message: "why: do this".into(),
            })
        };
        for reason in ["service-unknown", "link-unknown", "vip-unknown"] {
            assert!(
                matches!(error(reason), VipQueryError::Unknown { .. })
                    && error(reason).reason() == reason
            );
        }
        for reason in ["no-quorum", "vip-exhausted", "a-word-of-a-later-release"] {
            assert!(
                matches!(error(reason), VipQueryError::Refused { .. })
                    && error(reason).reason() == reason
            );
        }
        for error in [
            error("vip-unknown"),
            error("timeout"),
            VipQueryError::NoGateway,
            VipQueryError::Timeout,
        ] {
            assert!(
                error.to_string().contains(": ") && !error.to_string().ends_with('.'),
                "{error}"
            );
        }
    }
}
