//! The values of the response fields on which programs decide. Later releases may add values, so
//! the fields hold them as [`MaybeKnown`](causeway_model::MaybeKnown), and document their meanings.

use causeway_model::text_enum;

text_enum! {
    /// The result of a check.
    pub enum CheckState {
        Ok = "ok",
        Warning = "warning",
        Failed = "failed",
    }
}

text_enum! {
    /// Whether a diagnosed cause makes traffic or changes fail.
    pub enum Severity {
        Critical = "critical",
        Warning = "warning",
    }
}

text_enum! {
    /// The kind of thing that has a problem.
    pub enum LocationKind {
        Service = "service",
        Endpoint = "endpoint",
        Sidecar = "sidecar",
        Gateway = "gateway",
        Link = "link",
        Registry = "registry",
        Certificate = "certificate",
        Cluster = "cluster",
    }
}

text_enum! {
    /// Whether a link carries traffic.
    pub enum LinkState {
        Up = "up",
        Stale = "stale",
        Down = "down",
        OneWay = "one-way",
        Paused = "paused",
    }
}

text_enum! {
    /// What carries the packets on a path.
    pub enum PathTransport {
        Udp = "udp",
        Tcp = "tcp",
    }
}

text_enum! {
    /// The place of a hop on the path of a call.
    pub enum HopKind {
        Client = "client",
        Gateway = "gateway",
        Server = "server",
    }
}

text_enum! {
    /// A cluster's own membership in a federation.
    pub enum MembershipState {
        None = "none",
        Member = "member",
        Left = "left",
        Removed = "removed",
    }
}

text_enum! {
    /// The state of the link with a member of the federation, or why there is no link.
    pub enum MemberState {
        Up = "up",
        Stale = "stale",
        Down = "down",
        OneWay = "one-way",
        Paused = "paused",
        Own = "self",
        Refused = "refused",
        RefusedByPeer = "refused-by-peer",
        KeyChanged = "key-changed",
        Conflict = "conflict",
        Pending = "pending",
    }
}

impl From<LinkState> for MemberState {
    fn from(link: LinkState) -> Self {
        match link {
            LinkState::Up => Self::Up,
            LinkState::Stale => Self::Stale,
            LinkState::Down => Self::Down,
            LinkState::OneWay => Self::OneWay,
            LinkState::Paused => Self::Paused,
        }
    }
}

text_enum! {
    /// A gateway's part in the registry.
    pub enum RegistryMembership {
        Leader = "leader",
        Voter = "voter",
        Learner = "learner",
        None = "none",
    }
}

text_enum! {
    /// Whether an operator's credential is accepted.
    pub enum CredentialState {
        Valid = "valid",
        Expired = "expired",
        Revoked = "revoked",
    }
}

text_enum! {
    /// The progress of an evacuation.
    pub enum EvacuationState {
        Evacuating = "evacuating",
        Evacuated = "evacuated",
        Restoring = "restoring",
        Undone = "undone",
        Expired = "expired",
        RolledBack = "rolled-back",
        Partial = "partial",
    }
}

text_enum! {
    /// What an evacuation does about a service whose moved calls have become worse.
    pub enum ImpededState {
        Returning = "returning",
        Retrying = "retrying",
        Held = "held",
        RolledBack = "rolled-back",
        Degraded = "degraded",
    }
}

text_enum! {
    /// What an evacuation does to the calls of a service.
    pub enum EvacuationEffect {
        Moves = "moves",
        Partly = "partly",
        Stays = "stays",
    }
}
