//! The reasons that the Gateway API defines for conditions that are not met.

use crate::resources::object_status::StatusCondition;

causeway_model::text_enum! {
    /// Why a class, a Gateway, a listener, a route or a policy is not accepted or not programmed.
    pub(crate) enum ConditionReason {
        AddressNotAssigned = "AddressNotAssigned",
        Conflicted = "Conflicted",
        HostnameConflict = "HostnameConflict",
        Invalid = "Invalid",
        InvalidCaCertificateKind = "InvalidCACertificateKind",
        InvalidCaCertificateRef = "InvalidCACertificateRef",
        InvalidCertificateRef = "InvalidCertificateRef",
        InvalidClientCertificateRef = "InvalidClientCertificateRef",
        InvalidKind = "InvalidKind",
        InvalidParameters = "InvalidParameters",
        InvalidRouteKinds = "InvalidRouteKinds",
        ListenersNotValid = "ListenersNotValid",
        NoMatchingListenerHostname = "NoMatchingListenerHostname",
        NoMatchingParent = "NoMatchingParent",
        NoResources = "NoResources",
        NoValidCaCertificate = "NoValidCACertificate",
        NotAllowedByListeners = "NotAllowedByListeners",
        Pending = "Pending",
        PortUnavailable = "PortUnavailable",
        ProtocolConflict = "ProtocolConflict",
        RefNotPermitted = "RefNotPermitted",
        TargetNotFound = "TargetNotFound",
        UnsupportedAddress = "UnsupportedAddress",
        UnsupportedProtocol = "UnsupportedProtocol",
        UnsupportedValue = "UnsupportedValue",
    }
}

impl ConditionReason {
    /// Whether another listener is in the way.
    pub(super) fn is_conflict(self) -> bool {
        matches!(self, Self::HostnameConflict | Self::ProtocolConflict)
    }
}

/// The reason and message of a condition that is not met.
pub(super) type UnmetReason = (ConditionReason, String);

/// The condition `name`, which is met unless there is a `problem`.
pub(super) fn condition(name: &str, problem: Option<&UnmetReason>) -> StatusCondition {
    match problem {
        Some((reason, message)) => StatusCondition::unmet(name, reason.as_str(), message),
        None => StatusCondition::met(name, name),
    }
}
