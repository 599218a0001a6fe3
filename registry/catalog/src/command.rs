//! Catalog commands.

mod attestor;
mod cluster;
mod conditional;
pub(crate) mod documents;
mod evacuation;
pub(crate) mod federation;
mod link;
mod service;
mod token;
mod trust;
mod vip;

pub use attestor::AdmitWorkload;
pub use cluster::{
    AddGateway, DrainGateway, DropKeys, InitCluster, NameGateway, RemoveGateway, RotateKeys,
    UpdateGateway,
};
pub use conditional::{ChangeAll, ChangeIf, LinkPrecondition, Precondition, RestoredStatus};
pub use evacuation::{
    AdvanceEvacuation, ErrorBaseline, Evacuate, ServiceBaseline, UndoCause, UndoEvacuation,
};
pub use link::{
    CreateInvite, EstablishLink, MergeRule, PauseLink, RemoveLink, RevokeInvite, SetLinkPolicy,
    UpdateLinkPeer,
};
pub use service::{
    DeclarePorts, DefineService, Export, ExportTo, RemoveService, ShareExports, Unexport,
};
pub use token::{
    CreateToken, OperatorRole, OperatorRoleError, RevokeToken, ServiceDeclaration, TokenKind,
    TokenUser, UseToken,
};
pub use trust::{
    ActivateRoot, AllowLifetime, ConfirmRoots, DropRoot, Reinstate, Revoke, RotateSealKey,
    StageRoot,
};
pub use vip::AllocateVips;

use causeway_model::federation::StatementBody;
use causeway_model::{PortSet, Protocol, Route, Since, format};
use documents::*;
use federation::*;
use serde::{Deserialize, Serialize};

/// A log entry: an operation with its actor and time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[display("{}", body.name())]
pub struct Command {
    /// The proposer's clock, in seconds since the Unix epoch. Used for expiry checks.
    pub at: u64,
    /// The actor, for the audit log: 1 to [`crate::MAX_ACTOR_LEN`] bytes.
    pub by: String,
    /// The operation.
    pub body: CommandBody,
}

macro_rules! bodies {
    ($($(#[$doc:meta])* $variant:ident = $number:literal, $name:literal;)*) => {
        causeway_model::text_enum! {
            /// The name of a command in the audit log.
            pub enum CommandName {
                $($variant = $name,)*
                // What some commands are listed as, depending on their content.
                CreateCredential = "create-credential",
                SetDefaults = "set-defaults",
                Restore = "restore",
                AdmitMember = "admit-member",
                LabelMember = "label-member",
                PromoteMember = "promote-member",
                DemoteMember = "demote-member",
                RemoveMember = "remove-member",
                LeaveFederation = "leave-federation",
            }
        }

        /// The operation of a command. Append new variants with a new number: both the order and
        /// the numbers are part of the log format.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::From)]
        pub enum CommandBody {
            $($(#[$doc])* $variant($variant),)*
        }

        impl CommandBody {
            /// The numbers of all commands this release supports, ascending. See
            /// [`CommandSupport`](crate::CommandSupport) for when one may be proposed.
            pub const KNOWN: &[u16] = &[$($number),*];

            /// Every member supports the commands up to this number, even without announcing them.
            pub const FIRST_RELEASE: u16 = 29;

            /// The command's stable number.
            pub fn number(&self) -> u16 {
                match self {
                    $(Self::$variant(_) => $number,)*
                }
            }

            fn own_name(&self) -> &'static str {
                match self {
                    $(Self::$variant(_) => CommandName::$variant.as_str(),)*
                }
            }
        }
    };
}

bodies! {
    /// Sets the cluster's facts, CA, keys and first gateway. The first command of every catalog.
    InitCluster = 1, "init-cluster";
    /// Admits a gateway.
    AddGateway = 2, "add-gateway";
    /// Updates a gateway's locality and addresses.
    UpdateGateway = 3, "update-gateway";
    /// Removes a gateway.
    RemoveGateway = 4, "remove-gateway";
    /// Creates a join token.
    CreateToken = 5, "create-token";
    /// Consumes one use of a token.
    UseToken = 6, "use-token";
    /// Revokes a token.
    RevokeToken = 7, "revoke-token";
    /// Declares the ports of a service.
    DeclarePorts = 8, "declare-ports";
    /// Removes a service.
    RemoveService = 9, "remove-service";
    /// Exports a service to linked clusters.
    Export = 10, "export";
    /// Withdraws an export.
    Unexport = 11, "unexport";
    /// Creates a link invite.
    CreateInvite = 12, "create-invite";
    /// Revokes a link invite.
    RevokeInvite = 13, "revoke-invite";
    /// Creates a link to another cluster.
    EstablishLink = 14, "establish-link";
    /// Records the gateways and roots that a linked cluster reports.
    UpdateLinkPeer = 15, "update-link-peer";
    /// Removes a link.
    RemoveLink = 16, "remove-link";
    /// Adds a key epoch.
    RotateKeys = 17, "rotate-keys";
    /// Drops key epochs.
    DropKeys = 18, "drop-keys";
    /// Drains or undrains a gateway.
    DrainGateway = 19, "drain-gateway";
    /// Pauses or resumes service sharing over a link.
    PauseLink = 20, "pause-link";
    /// Changes how the services of a linked cluster are used.
    SetLinkPolicy = 21, "set-link-policy";
    /// Stages a new root.
    StageRoot = 22, "stage-root";
    /// Starts signing with the staged root.
    ActivateRoot = 23, "activate-root";
    /// Removes a root from the trust bundle.
    DropRoot = 24, "drop-root";
    /// Records that a linked cluster has installed this cluster's roots.
    ConfirmRoots = 25, "confirm-roots";
    /// Revokes all certificates issued to a subject so far.
    Revoke = 26, "revoke";
    /// Removes a revocation.
    Reinstate = 27, "reinstate";
    /// Changes a resource if its precondition holds.
    ChangeIf = 28, "change-if";
    /// Allocates virtual addresses.
    AllocateVips = 29, "allocate-vips";
    /// Creates or replaces an access policy.
    SetAccessPolicy = 30, "set-access-policy";
    /// Removes an access policy.
    RemoveAccessPolicy = 31, "remove-access-policy";
    /// Creates or replaces a route.
    SetRoute = 32, "set-route";
    /// Removes a route.
    RemoveRoute = 33, "remove-route";
    /// Creates or replaces an attestor.
    SetAttestor = 34, "set-attestor";
    /// Removes an attestor.
    RemoveAttestor = 35, "remove-attestor";
    /// Admits an attested workload.
    AdmitWorkload = 36, "admit-workload";
    /// Creates a service or replaces its ports.
    DefineService = 37, "define-service";
    /// Changes several resources, each if its precondition holds.
    ChangeAll = 38, "change-all";
    /// Sets a gateway's human-readable name.
    NameGateway = 39, "name-gateway";
    /// Creates a federation or starts to join one.
    EnterFederation = 40, "enter-federation";
    /// Adds statements to the federation's roster.
    RecordStatements = 41, "record-statements";
    /// Refuses or accepts a member of the federation.
    RefuseMember = 42, "refuse-member";
    /// Creates an invitation to the federation.
    InviteMembers = 43, "invite-members";
    /// Sets the merge rule of the federation's links.
    SetFederationMerge = 44, "set-federation-merge";
    /// Moves traffic away from a zone or cluster.
    Evacuate = 45, "evacuate";
    /// Takes a step of an evacuation's ramp.
    AdvanceEvacuation = 46, "advance-evacuation";
    /// Lets evacuated traffic return.
    UndoEvacuation = 47, "undo-evacuation";
    /// Lets held exports reach the federation.
    ShareExports = 48, "share-exports";
    /// Replaces the seal key.
    RotateSealKey = 49, "rotate-seal-key";
    /// Announces certificates with a longer lifetime.
    AllowLifetime = 50, "allow-lifetime";
    /// Creates or replaces an egress policy.
    SetEgressPolicy = 51, "set-egress-policy";
    /// Removes an egress policy.
    RemoveEgressPolicy = 52, "remove-egress-policy";
}

macro_rules! changes {
    ($($(#[$serde:meta])? $command:ident: $kind:literal $name:ident;)*) => {
        /// A command that changes one resource. The order is part of the log format.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, derive_more::From)]
        pub enum ResourceChange {
            $(
                #[doc = concat!("See [`", stringify!($command), "`].")]
                $command($(#[$serde])? $command),
            )*
        }

        impl ResourceChange {
            /// The kind and name of the resource, for operators.
            pub fn resource(&self) -> String {
                match self {
                    $(Self::$command(c) => format!("{} {}", $kind, c.$name),)*
                }
            }
        }

        impl From<ResourceChange> for CommandBody {
            fn from(change: ResourceChange) -> Self {
                match change {
                    $(ResourceChange::$command(c) => c.into(),)*
                }
            }
        }
    };
}

changes! {
    DeclarePorts: "service" service;
    Export: "export" service;
    Unexport: "export" service;
    SetLinkPolicy: "link" cluster;
    PauseLink: "link" cluster;
    SetAccessPolicy: "access policy" name;
    SetRoute: "route" name;
    SetAttestor: "attestor" name;
    DefineService: "service" service;
    SetEgressPolicy: "egress policy" name;
    #[serde(serialize_with = "Since::<5>::variant")] RemoveAccessPolicy: "access policy" name;
    #[serde(serialize_with = "Since::<5>::variant")] RemoveRoute: "route" name;
    #[serde(serialize_with = "Since::<5>::variant")] RemoveAttestor: "attestor" name;
    #[serde(serialize_with = "Since::<5>::variant")] RemoveEgressPolicy: "egress policy" name;
}

impl CommandBody {
    /// Extension number for commands that contain an [opaque](Protocol::Opaque) port, which older
    /// releases cannot read.
    const OPAQUE_PORTS: u16 = 1001;
    /// Extension number for commands with a route that [has per-client
    /// limits](causeway_model::Route::has_rate_limit_scope).
    const CLIENT_LIMITS: u16 = 1002;
    /// Extension number for commands with an access policy that [denies by a nested
    /// claim](causeway_model::AccessPolicy::denies_by_nested_claims). An older gateway can read
    /// such a policy, but would keep sidecars that do not enforce it.
    const INNER_CLAIMS: u16 = 1003;

    /// A member that supports this command or a later one also supports the extensions above.
    const AFTER_EXTENSIONS: u16 = 37;

    /// The command and extension numbers that a member announces.
    pub fn announced() -> Vec<u16> {
        let later = [Self::OPAQUE_PORTS, Self::CLIENT_LIMITS, Self::INNER_CLAIMS];
        let formats = (1..=format::LATEST).filter_map(Self::format_number);
        Self::KNOWN.iter().copied().chain(later).chain(formats).collect()
    }

    /// The extension number for commands in the format `version`, unless all releases read it.
    pub fn format_number(version: u16) -> Option<u16> {
        (version > format::BASELINE).then(|| 2000 + version)
    }

    /// The command's name in the audit log. A conditional change uses the inner change's name.
    pub fn name(&self) -> &'static str {
        match self {
            Self::ChangeIf(c) => Self::from(c.change.clone()).own_name(),
            Self::CreateToken(CreateToken { kind: TokenKind::Operator { .. }, .. }) => {
                CommandName::CreateCredential.as_str()
            }
            other if other.new_defaults().is_some() => CommandName::SetDefaults.as_str(),
            other => other.own_name(),
        }
    }

    /// The number a member must support to read this command, including any nested changes and
    /// extensions.
    pub fn required_number(&self) -> u16 {
        let number = match self {
            // support for this command implies support for all extensions
            Self::ChangeAll(c) => {
                let each = c.changes.iter().map(|c| Self::from(c.change.clone()).number());
                return each.fold(self.number(), u16::max);
            }
            Self::ChangeIf(c) => self.number().max(Self::from(c.change.clone()).number()),
            // operator tokens were added in the same release as this command number
            Self::CreateToken(CreateToken { kind: TokenKind::Operator { .. }, .. }) => {
                Self::AFTER_EXTENSIONS
            }
            other => other.number(),
        };
        if number >= Self::AFTER_EXTENSIONS {
            number
        } else if self.routes().any(|route| route.needs_later_release()) {
            Self::AFTER_EXTENSIONS
        } else if self.has_opaque_ports() {
            Self::OPAQUE_PORTS
        } else if self.routes().any(|route| route.has_rate_limit_scope()) {
            Self::CLIENT_LIMITS
        } else if self.denies_by_inner_claims() {
            Self::INNER_CLAIMS
        } else {
            number
        }
    }

    /// The format version of the first release that knows this command, whatever its fields hold.
    pub fn first_format(&self) -> u16 {
        match self.required_number() {
            ..Self::AFTER_EXTENSIONS | Self::OPAQUE_PORTS.. => format::OLDEST_RELEASED,
            Self::AFTER_EXTENSIONS..=39 => 3,
            40..=52 => 4,
            _ => format::LATEST,
        }
    }

    fn has_opaque_ports(&self) -> bool {
        let opaque = |ports: &PortSet| ports.iter().any(|port| port.protocol == Protocol::Opaque);
        match self {
            Self::DeclarePorts(c) => opaque(&c.ports),
            Self::CreateToken(CreateToken {
                kind: TokenKind::Workload { services, .. }, ..
            }) => services.iter().any(|service| opaque(&service.ports)),
            Self::ChangeIf(c) => {
                matches!(&c.was, Precondition::Service(Some(ports)) if opaque(ports))
                    || matches!(&c.change, ResourceChange::DeclarePorts(c) if opaque(&c.ports))
            }
            _ => false,
        }
    }

    /// The routes in the command, including one in a precondition.
    fn routes(&self) -> impl Iterator<Item = &Route> {
        let (before, after) = match self {
            Self::SetRoute(c) => (None, Some(&c.route)),
            Self::ChangeIf(c) => (
                if let Precondition::Route(route) = &c.was { route.as_ref() } else { None },
                if let ResourceChange::SetRoute(c) = &c.change { Some(&c.route) } else { None },
            ),
            _ => (None, None),
        };
        before.into_iter().chain(after).map(|route| &**route)
    }

    fn denies_by_inner_claims(&self) -> bool {
        match self {
            Self::SetAccessPolicy(c) => c.policy.denies_by_nested_claims(),
            Self::ChangeIf(c) => {
                matches!(
                    &c.change,
                    ResourceChange::SetAccessPolicy(c) if c.policy.denies_by_nested_claims()
                )
            }
            _ => false,
        }
    }

    /// Whether a successful command gets its own audit entry. A batch is audited change by change
    /// instead.
    pub fn is_audited(&self) -> bool {
        !matches!(
            self,
            Self::AllocateVips(_)
                | Self::RecordStatements(_)
                | Self::AdvanceEvacuation(_)
                | Self::ChangeAll(_)
        )
    }

    /// The command's subject in the audit log.
    pub fn subject(&self) -> String {
        if let Some(defaults) = self.new_defaults() {
            return defaults.to_string();
        }
        match self {
            Self::InitCluster(c) => c.facts.name.to_string(),
            Self::AddGateway(c) => c.facts.node.to_string(),
            Self::UpdateGateway(c) => c.facts.node.to_string(),
            Self::RemoveGateway(c) => c.node.to_string(),
            Self::CreateToken(c) => format!("{} for {}", c.id, c.kind),
            Self::UseToken(c) => format!("{} by {}", c.id, c.user),
            Self::RevokeToken(c) => c.id.to_string(),
            Self::DeclarePorts(c) => format!("{} {}", c.service, c.ports),
            Self::RemoveService(c) => c.name.to_string(),
            Self::Export(c) => format!("{} to {}", c.service, c.to),
            Self::ShareExports(c) => c.to_string(),
            Self::Unexport(c) => c.service.to_string(),
            Self::CreateInvite(c) => c.id.to_string(),
            Self::RevokeInvite(c) => c.id.to_string(),
            Self::EstablishLink(c) => format!("{} ({})", c.peer.name, c.peer.trust_domain),
            Self::UpdateLinkPeer(c) => c.cluster.to_string(),
            Self::RemoveLink(c) => c.cluster.to_string(),
            Self::RotateKeys(c) => c.to_string(),
            Self::DropKeys(c) => c.to_string(),
            Self::EnterFederation(c) => match &c.founding.content.body {
                StatementBody::Found { name, .. } => name.to_string(),
                _ => String::new(),
            },
            Self::RecordStatements(c) => format!("{} statements", c.statements.len()),
            Self::RefuseMember(c) => {
                format!("{}: {}", c.cluster, if c.refused { "refuse" } else { "accept" })
            }
            Self::InviteMembers(c) => format!("{} for {} clusters", c.invite.id, c.terms.uses),
            Self::SetFederationMerge(_) => "federation".to_owned(),
            Self::NameGateway(c) => format!("{}: {}", c.node, c.name),
            Self::DrainGateway(c) => {
                format!("{}: {}", c.node, if c.draining { "drain" } else { "serve" })
            }
            Self::PauseLink(c) => {
                format!("{}: {}", c.cluster, if c.paused { "pause" } else { "resume" })
            }
            Self::SetLinkPolicy(c) => c.cluster.to_string(),
            Self::StageRoot(_)
            | Self::ActivateRoot(_)
            | Self::DropRoot(_)
            | Self::RotateSealKey(_) => "certificate authority".to_owned(),
            Self::AllowLifetime(c) => format!("{} seconds", c.secs),
            Self::ConfirmRoots(c) => format!("{} at {}", c.cluster, c.revision),
            Self::Revoke(c) => {
                c.subjects.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
            }
            Self::Reinstate(c) => c.subject.to_string(),
            Self::ChangeIf(c) => Self::from(c.change.clone()).subject(),
            Self::ChangeAll(c) => format!("{} resources", c.changes.len()),
            Self::AllocateVips(c) => format!("{} names", c.names.len()),
            Self::SetAccessPolicy(c) => format!("{} for {}", c.name, c.policy.service()),
            Self::RemoveAccessPolicy(c) => c.name.to_string(),
            Self::SetRoute(c) => c.name.to_string(),
            Self::RemoveRoute(c) => c.name.to_string(),
            Self::Evacuate(c) => c.to_string(),
            Self::AdvanceEvacuation(c) => c.scope.to_string(),
            Self::UndoEvacuation(c) => c.to_string(),
            Self::SetEgressPolicy(c) => c.name.to_string(),
            Self::RemoveEgressPolicy(c) => c.name.to_string(),
            Self::SetAttestor(c) => c.name.to_string(),
            Self::RemoveAttestor(c) => c.name.to_string(),
            Self::AdmitWorkload(c) => format!("{} by attestor {}", c.identity, c.attestor),
            Self::DefineService(c) => format!("{} {}", c.service, c.ports),
        }
    }
}
