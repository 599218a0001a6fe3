//! The reasons that the Gateway API defines for conditions that are not met.

causeway_model::text_enum! {
    /// Why a class, a Gateway, a listener or a route is not accepted or not programmed.
    pub(crate) enum ConditionReason {
        AddressNotAssigned = "AddressNotAssigned",
        HostnameConflict = "HostnameConflict",
        Invalid = "Invalid",
        InvalidCertificateRef = "InvalidCertificateRef",
        InvalidParameters = "InvalidParameters",
        InvalidRouteKinds = "InvalidRouteKinds",
        ListenersNotValid = "ListenersNotValid",
        NoMatchingListenerHostname = "NoMatchingListenerHostname",
        NoMatchingParent = "NoMatchingParent",
        NoResources = "NoResources",
        NotAllowedByListeners = "NotAllowedByListeners",
        Pending = "Pending",
        PortUnavailable = "PortUnavailable",
        ProtocolConflict = "ProtocolConflict",
        RefNotPermitted = "RefNotPermitted",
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
