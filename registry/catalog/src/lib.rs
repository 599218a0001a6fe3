//! The catalog: a cluster's desired state, as a pure replicated state machine.
//!
//! It holds the cluster's facts and keys, gateways, services, exports, access policies, routes,
//! attestors, links, tokens, virtual addresses and the audit log. [`Catalog::apply`] applies or
//! refuses a [`Command`] at a revision and reports changes as [`CatalogEvent`]s. Replicas that
//! apply the same commands are equal: the proposer supplies time and random values, and every
//! collection is ordered.
//!
//! Liveness belongs to the presence crate; consensus, disk and network belong to the store crate.
//! This crate has no clock, randomness or cryptography, apart from a hash that places virtual
//! addresses.
//!
//! Stored types use a serde format that is not self-describing, so the order of fields and variants
//! *is* the encoding. A new field needs a [`causeway_model::Since`] marker.

mod apply;
mod catalog;
mod command;
mod command_support;
mod defaults;
mod document_kinds;
mod event;
mod event_log;
mod export_scope;
mod federation;
mod id;
mod limits;
mod lineage;
mod link_map;
mod persistent_map;
mod query;
mod record;
mod refusal;
mod restore;
mod secret;
#[cfg(test)]
mod tests;
mod validation;
mod vip;

pub use apply::CatalogDocument;
pub use catalog::{AppliedCommand, Catalog, CommandOutcome};
pub use command::documents::*;
pub use command::federation::*;
pub use command::{
    ActivateRoot, AddGateway, AdmitWorkload, AdvanceEvacuation, AllocateVips, AllowLifetime,
    ChangeAll, ChangeIf, Command, CommandBody, CommandName, ConfirmRoots, CreateInvite,
    CreateToken, DeclarePorts, DefineService, DrainGateway, DropKeys, DropRoot, ErrorBaseline,
    EstablishLink, Evacuate, Export, ExportTo, InitCluster, LinkPrecondition, MergeRule,
    NameGateway, OperatorRole, OperatorRoleError, PauseLink, Precondition, Reinstate,
    RemoveGateway, RemoveLink, RemoveService, ResourceChange, RestoredStatus, Revoke, RevokeInvite,
    RevokeToken, RotateKeys, RotateSealKey, ServiceBaseline, ServiceDeclaration, SetLinkPolicy,
    ShareExports, StageRoot, TokenKind, TokenUser, UndoCause, UndoEvacuation, Unexport,
    UpdateGateway, UpdateLinkPeer, UseToken,
};
pub use command_support::{CommandSupport, SupportVerdict};
pub use event::CatalogEvent;
pub use event_log::{EventLog, EventReplay};
pub use federation::{
    FederationMember, MemberDeparture, Roster, RosterChange, StatementError, StatementLog,
};
pub use id::{InviteId, TokenId};
pub use limits::{
    CatalogLimit, GATEWAY_REVOCATIONS, MAX_ACTOR_LEN, MAX_AUDIT_ENTRIES, MAX_CHANGES,
    MAX_VIP_BATCH, MAX_VIPS, TOMBSTONE_SECS,
};
pub use record::{
    AuditEntry, CaState, ClusterState, EvacuationRecord, ExportRecord, FederationRecord,
    InviteRecord, InviteState, LinkRecord, MemberStanding, RevocationRecord, RouteRecord,
    SealRotation, ServiceRecord, StagedCa, TokenRecord,
};
pub use refusal::CommandRefusal;
pub use secret::{LinkKey, ProbeKey, StoredCidKey, TokenVerifier};
