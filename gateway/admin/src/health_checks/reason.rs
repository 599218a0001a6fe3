//! The causes that diagnosis can name, with root causes before their symptoms.

macro_rules! reasons {
    ($($variant:ident = $name:literal, $headline:literal;)*) => {
        /// A kind of cause. Earlier ones can lead to later ones.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Reason {
            $($variant,)*
        }

        impl Reason {
            pub(crate) const ALL: &[Self] = &[$(Self::$variant),*];

            /// The stable name.
            pub(crate) const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name),* }
            }

            /// The words that follow the location in a summary.
            pub(crate) const fn headline(self) -> &'static str {
                match self { $(Self::$variant => $headline),* }
            }
        }
    };
}

reasons! {
    FullDisk = "full-disk", "is running out of disk space";
    FailingDisk = "failing-disk", "has a slow or failing disk";
    WrongClock = "wrong-clock", "has a clock that differs from the others";
    CertificateExpired = "certificate-expired", "has an expired certificate";
    LostQuorum = "lost-quorum", "has lost its quorum";
    DeadGateway = "dead-gateway", "does not respond";
    RegistryUnavailable = "registry-unavailable", "accepts no changes";
    MtuTooSmall = "mtu-too-small", "has a path whose MTU is too small";
    UnreachableGateway = "unreachable-gateway", "is running but cannot be reached";
    OneWayLink = "one-way-link", "loses the packets of one direction";
    LinkDown = "link-down", "is down";
    CutOffGateway = "cut-off-gateway", "cannot reach a linked cluster";
    LinkPaused = "link-paused", "is paused";
    StaleImport = "stale-import", "delivers no updates, so its services are out of date";
    UnlinkedCluster = "unlinked-cluster", "is not linked";
    DirectPathDown = "direct-path-down", "uses transit because its direct path has failed";
    UdpBlocked = "udp-blocked", "uses TCP because UDP is blocked";
    PacketLoss = "packet-loss", "loses packets";
    ThrottledPath = "throttled-path", "has a path that limits the rate";
    SlowPath = "slow-path", "has a path that delays packets";
    CannotSign = "cannot-sign", "cannot sign certificates";
    CertificateExpiring = "certificate-expiring", "has a certificate that expires soon";
    AttestorUnavailable = "attestor-unavailable", "cannot fetch the keys of an attestor";
    RevocationLimit = "revocation-limit", "is running out of revocations";
    DnsLoop = "dns-loop", "forwards DNS queries to itself";
    WrongLocalPort = "wrong-local-port", "cannot reach its application on the configured port";
    RouteToUnknownService = "route-to-unknown-service", "does not exist, but a route uses it";
    UnknownService = "unknown-service", "is called but not known";
    NoEndpoints = "no-endpoints", "has no healthy endpoint";
    CpuStarvation = "cpu-starvation", "does not get enough CPU time";
    FailingEndpoint = "failing-endpoint", "fails more often than the other endpoints";
    UnreachableService = "unreachable-service", "cannot be reached";
    FailingService = "failing-service", "returns errors";
    DeniedByPolicy = "denied-by-policy", "denies callers by policy";
    LimitedByRoute = "limited-by-route", "refuses calls because of a route or limit";
    SlowEndpoint = "slow-endpoint", "is slower than the other endpoints";
    SlowService = "slow-service", "responds slowly";
    RegistryLag = "registry-lag", "has a replica that is behind";
    ServiceConflict = "service-conflict", "excludes conflicting service definitions";
    ImportLimit = "import-limit", "offers more services than can be imported";
    PolicyBypass = "policy-bypass", "has access policies that can be bypassed";
    StalledRotation = "stalled-rotation", "has a root rotation that makes no progress";
    SmallSocketBuffers = "small-socket-buffers", "has small socket buffers";
    DrainedGateway = "drained-gateway", "has been drained for a long time";
    MixedReleases = "mixed-releases", "runs or is linked with different releases";
    SidecarProblem = "sidecar-problem", "reports a problem";
}

impl Reason {
    /// `None` for a reason of a newer release.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.name() == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_lists_every_reason_in_order() {
        let manual = include_str!("../../../../docs/diagnose.md");
        let rows = manual.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
        let listed: Vec<Reason> = rows.filter_map(Reason::from_name).collect();
        assert_eq!(listed, Reason::ALL);
    }
}
