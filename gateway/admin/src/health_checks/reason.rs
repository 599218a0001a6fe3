//! The causes that diagnosis can name, with root causes before their symptoms.

use causeway_wire::telemetry::ResponsibleParty;

macro_rules! reasons {
    ($($variant:ident = $name:literal, $party:ident, $headline:literal;)*) => {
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

            /// Who is responsible, unless the failures that it stands for tell otherwise.
            pub(crate) const fn party(self) -> ResponsibleParty {
                match self { $(Self::$variant => ResponsibleParty::$party),* }
            }

            /// The words that follow the location in a summary.
            pub(crate) const fn headline(self) -> &'static str {
                match self { $(Self::$variant => $headline),* }
            }
        }
    };
}

reasons! {
    WaitingGateway = "waiting-gateway", Mesh, "waits until its wait-file is deleted";
    FullDisk = "full-disk", Mesh, "is running out of disk space";
    FailingDisk = "failing-disk", Mesh, "has a slow or failing disk";
    WrongClock = "wrong-clock", Mesh, "has a clock that differs from the others";
    CertificateExpired = "certificate-expired", Mesh, "has an expired certificate";
    LostQuorum = "lost-quorum", Mesh, "has lost its quorum";
    DeadGateway = "dead-gateway", Mesh, "does not respond";
    RegistryUnavailable = "registry-unavailable", Mesh, "accepts no changes";
    UntrustedRoot = "untrusted-root", Mesh, "has other roots than the sidecars that dial it";
    MissingSidecars = "missing-sidecars", Mesh, "has no sidecars after a restore";
    LostService = "lost-service", Mesh, "has lost services in a restore";
    MtuTooSmall = "mtu-too-small", Network, "has a path whose MTU is too small";
    UnreachableGateway = "unreachable-gateway", Network, "is running but cannot be reached";
    OneWayLink = "one-way-link", Network, "loses the packets of one direction";
    LinkDown = "link-down", Network, "is down";
    CutOffGateway = "cut-off-gateway", Network, "cannot reach a linked cluster";
    LinkPaused = "link-paused", Policy, "is paused";
    StaleImport = "stale-import", Network, "delivers no updates, so its services are out of date";
    RemovedFromFederation = "removed-from-federation", Policy, "was removed from its federation";
    UnlinkedMember = "unlinked-member", Policy, "is a member of the federation but is not linked";
    UnlinkedCluster = "unlinked-cluster", Policy, "is not linked";
    DirectPathDown = "direct-path-down", Network,
        "uses transit because its direct path has failed";
    UdpBlocked = "udp-blocked", Network, "uses TCP because UDP is blocked";
    FullLink = "full-link", Network, "is full";
    PacketLoss = "packet-loss", Network, "loses packets";
    ThrottledPath = "throttled-path", Network, "has a path that limits the rate";
    SlowPath = "slow-path", Network, "has a path that delays packets";
    CannotSign = "cannot-sign", Mesh, "cannot sign certificates";
    InvalidCaFiles = "invalid-ca-files", Mesh, "cannot use its CA files";
    CertificateExpiring = "certificate-expiring", Mesh, "has a certificate that expires soon";
    IngressCertificate = "ingress-certificate", Mesh, "has an expiring or invalid certificate";
    IngressHandshakes = "ingress-handshakes", Client, "refuses all clients of a port";
    IngressListener = "ingress-listener", Mesh, "has a problem with a listener or route";
    EgressUnenforced = "egress-unenforced", Policy, "does not enforce its egress policy";
    EgressDenied = "egress-denied", Policy, "refuses connections that leave the mesh";
    AttestorUnavailable = "attestor-unavailable", Mesh, "cannot fetch the keys of an attestor";
    RevocationLimit = "revocation-limit", Mesh, "is running out of revocations";
    DnsLoop = "dns-loop", Mesh, "forwards DNS queries to itself";
    DnsUnavailable = "dns-unavailable", Network, "gets no answers from its DNS resolvers";
    LostSidecar = "lost-sidecar", Mesh, "has stopped responding";
    WrongLocalPort = "wrong-local-port", Application,
        "cannot reach its application on the configured port";
    RouteToUnknownService = "route-to-unknown-service", Policy,
        "does not exist, but a route uses it";
    UnknownService = "unknown-service", Client, "is called but not known";
    NoEndpoints = "no-endpoints", Application, "has no healthy endpoint";
    FailedDependency = "failed-dependency", Policy,
        "depends on an authorization server or token issuer that fails";
    CpuStarvation = "cpu-starvation", Mesh, "does not get enough CPU time";
    FailingEndpoint = "failing-endpoint", Application, "fails more often than the other endpoints";
    UnreachableService = "unreachable-service", Network, "cannot be reached";
    FailingService = "failing-service", Application, "returns errors";
    DeniedByPolicy = "denied-by-policy", Policy, "denies callers by policy";
    LimitedByRoute = "limited-by-route", Policy, "refuses calls because of a route or limit";
    StoppedCalls = "stopped-calls", Policy, "has lost callers in other clusters";
    SheddingService = "shedding-service", Application, "sheds requests";
    SlowEndpoint = "slow-endpoint", Application, "is slower than the other endpoints";
    SlowService = "slow-service", Application, "responds slowly";
    ImplicitFailover = "implicit-failover", Policy, "loses connections to another cluster";
    SpilledCalls = "spilled-calls", Application, "loses calls to other zones or regions";
    CancelledCalls = "cancelled-calls", Client, "has callers that give up too early";
    InvalidRequests = "invalid-requests", Client, "has callers that send invalid requests";
    ImpededEvacuation = "impeded-evacuation", Application,
        "fails or is overloaded where an evacuation moves its calls";
    RegistryLag = "registry-lag", Mesh, "has a replica that is behind";
    ServiceConflict = "service-conflict", Policy, "excludes conflicting service definitions";
    ImportLimit = "import-limit", Mesh, "offers more services than can be imported";
    RejectedObject = "rejected-object", Policy, "has Kubernetes objects that were rejected";
    LostDenial = "lost-denial", Policy, "has lost revocations or refusals in a restore";
    RestoredRegistry = "restored-registry", Mesh, "was restored to an earlier state";
    PolicyBypass = "policy-bypass", Policy, "has access policies that can be bypassed";
    RemovedMemberLinked = "removed-member-linked", Policy,
        "was removed from the federation but is still linked";
    UnconfirmedTakeover = "unconfirmed-takeover", Policy, "is an unconfirmed admitter";
    DisputedMember = "disputed-member", Policy, "may be a member in only part of the federation";
    NoAdmitter = "no-admitter", Policy, "is in a federation without an admitter";
    StalledRotation = "stalled-rotation", Mesh, "has a root rotation that makes no progress";
    SharedRoot = "shared-root", Policy, "has a root under which other CAs can sign for it";
    OldSealKeyFile = "old-seal-key-file", Mesh, "has a seal key file without the current key";
    SmallSocketBuffers = "small-socket-buffers", Mesh, "has small socket buffers";
    DrainedGateway = "drained-gateway", Mesh, "has been drained for a long time";
    MixedReleases = "mixed-releases", Mesh, "runs or is linked with different releases";
    SidecarProblem = "sidecar-problem", Mesh, "reports a problem";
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
        let manual = include_str!("../../../../docs/reference/causes.md");
        let rows = manual.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
        let listed: Vec<Reason> = rows.filter_map(Reason::from_name).collect();
        assert_eq!(listed, Reason::ALL);
    }
}
