//! Intent: the replicated state machine of a cluster. Pure.
//!
//! This crate owns what the operators of a cluster have asked for: its facts and keys, its
//! gateways, which identity may serve which service, what is exported to whom, who may do what
//! there, what becomes of requests, who vouches for workloads, links, tokens, virtual addresses and
//! the audit of it all. A [`Command`] goes in with a revision, [`Catalog::apply`] changes the state
//! or refuses, and says what changed as [`CatalogEvent`]s. Every replica that applies the same
//! commands holds an equal catalog: time and random values come in the command, from its proposer,
//! and every collection is ordered.
//!
//! It owns no liveness (who is up, where: the presence crate), no consensus, disk or network (the
//! store crate), no cryptography (a hash places virtual addresses), no clock and no randomness.
//!
//! Everything that is stored derives serde for formats that are not self-describing: the order of
//! fields and variants *is* the layout. A change of layout raises [`Command::VERSION`] or
//! [`Catalog::VERSION`].

mod apply;
mod catalog;
mod command;
mod event;
mod event_log;
mod id;
mod limits;
mod persistent_map;
mod query;
mod rebase;
mod record;
mod refusal;
mod secret;
#[cfg(test)]
mod tests;
mod vip;

pub use catalog::{AppliedCommand, Catalog, CommandOutcome};
pub use command::{
    ActivateRoot, AddGateway, AdmitWorkload, AllocateVips, ChangeAll, ChangeIf, Command, CommandBody,
    ConfirmRoots, CreateInvite, CreateToken, DeclarePorts, DefineService, DrainGateway, DropKeys, DropRoot,
    EstablishLink, Export, ExportTo, InitCluster, LinkPrecondition, MergeRule, NameGateway, OperatorRole,
    PauseLink, Precondition, Reinstate, RemoveAccessPolicy, RemoveAttestor, RemoveGateway, RemoveLink,
    RemoveRoute, RemoveService, ResourceChange, Revoke, RevokeInvite, RevokeToken, RotateKeys,
    ServiceDeclaration, SetAccessPolicy, SetAttestor, SetLinkPolicy, SetRoute, StageRoot, StalePolicy,
    TokenKind, TokenUser, Unexport, UpdateGateway, UpdateLinkPeer, UseToken,
};
pub use event::CatalogEvent;
pub use event_log::{EventLog, EventReplay};
pub use id::{InviteId, TokenId};
pub use limits::{
    CatalogLimit, GATEWAY_REVOCATIONS, MAX_ACTOR_LEN, MAX_AUDIT_ENTRIES, MAX_CHANGES, MAX_VIP_BATCH,
    MAX_VIPS, TOMBSTONE_SECS,
};
pub use record::{
    AuditEntry, CaState, ClusterState, ExportRecord, InviteRecord, InviteState, LinkRecord, RevocationRecord,
    RouteRecord, ServiceRecord, StagedCa, TokenRecord,
};
pub use refusal::Refusal;
pub use secret::{CidKey, LinkKey, ProbeKey, Verifier};
