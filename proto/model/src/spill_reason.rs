//! Why a call went to another zone or region.

crate::text_enum! {
    /// Why no nearer endpoint got a call. Reports contain the position of a variant, so new ones go
    /// at the end.
    #[derive(Default)]
    pub enum SpillReason {
        /// None of the others, or a reason of a later release.
        #[default]
        Other = "other",
        /// The service has no nearer endpoint.
        NoEndpoint = "no-endpoint",
        /// Nearer endpoints are unhealthy, draining or unreachable.
        Unhealthy = "unhealthy",
        /// Nearer endpoints fail their calls.
        Failures = "failures",
        /// Nearer endpoints queue or shed their calls.
        Load = "load",
        /// Nearer endpoints are being evacuated.
        Evacuation = "evacuation",
        /// The call belongs to a session or hash key of this endpoint.
        Affinity = "affinity",
        /// A route, traffic policy or setting chose the place.
        Policy = "policy",
        /// Earlier attempts of the call went to the nearer endpoints.
        Retry = "retry",
    }
}
