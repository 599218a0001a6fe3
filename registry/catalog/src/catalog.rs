//! The state machine itself: its state, and how a command passes through it.

use crate::limits::{self, MAX_ACTOR_LEN, MAX_AUDIT_ENTRIES, TOMBSTONE_SECS, truncate};
use crate::persistent_map::PersistentMap;
use crate::vip::VipTable;
use crate::{
    AuditEntry, CatalogEvent, ClusterState, Command, CommandBody, ExportRecord, InviteId, InviteRecord,
    LinkRecord, Refusal, RevocationRecord, RouteRecord, ServiceRecord, TokenId, TokenKind, TokenRecord,
    TokenUser,
};
use causeway_model::{
    AccessPolicy, AccessTarget, Attestor, ClusterName, GatewayFacts, GatewayName, Label, NodeId, PolicyName,
    Revision, RevokedSubject, RouteName, ServiceHandle, ServiceName, SpiffeId, Vip,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The intent of one cluster.
///
/// A catalog is a function of the commands that were applied to it, with their revisions: replicas that applied the same
/// ones are equal. It serializes completely, so that a stored one goes on where it was. Whatever may be numerous is in a
/// [`PersistentMap`], because readers hold the last revision while the next one is made.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    pub(crate) revision: Revision,
    pub(crate) cluster: Option<ClusterState>,
    pub(crate) gateways: BTreeMap<NodeId, GatewayFacts>,
    /// Gateways that are being taken out of use.
    pub(crate) draining: BTreeSet<NodeId>,
    /// Gateways that were removed, and when, in seconds since the Unix epoch.
    pub(crate) removed: BTreeMap<NodeId, u64>,
    /// Whose certificates are refused.
    pub(crate) revoked: BTreeMap<RevokedSubject, RevocationRecord>,
    pub(crate) services: PersistentMap<ServiceName, ServiceRecord>,
    /// What each identity may serve: the other way round of [`ServiceRecord::identities`].
    pub(crate) by_identity: PersistentMap<SpiffeId, PersistentMap<ServiceName, ()>>,
    pub(crate) exports: PersistentMap<ServiceName, ExportRecord>,
    /// The other way round of [`Exported::handle`].
    pub(crate) by_handle: PersistentMap<ServiceHandle, ServiceName>,
    pub(crate) links: PersistentMap<ClusterName, LinkRecord>,
    pub(crate) tokens: PersistentMap<TokenId, TokenRecord>,
    pub(crate) invites: PersistentMap<InviteId, InviteRecord>,
    /// When whom this cluster trusts last changed: its own roots, those of a linked cluster, or a revocation.
    pub(crate) trust_changed: Revision,
    /// When the part of it that is this cluster's own last changed: its roots, or a revocation of its certificates.
    pub(crate) own_trust_changed: Revision,
    /// Before this time nothing is to be purged.
    pub(crate) purge_at: u64,
    pub(crate) audit: VecDeque<Arc<AuditEntry>>,
    /// The last uses of tokens, oldest first.
    pub(crate) last_uses: VecDeque<(TokenId, TokenUser)>,
    /// What applications connect to.
    pub(crate) vips: VipTable,
    /// Who may do what.
    pub(crate) access: PersistentMap<PolicyName, Arc<AccessPolicy>>,
    /// The other way round of [`AccessPolicy::service`].
    pub(crate) by_target: PersistentMap<AccessTarget, BTreeSet<PolicyName>>,
    /// When an access policy last changed.
    pub(crate) access_changed: Revision,
    /// What becomes of requests.
    pub(crate) routes: PersistentMap<RouteName, RouteRecord>,
    /// The other way round of [`Route::parent_refs`](causeway_model::Route::parent_refs).
    pub(crate) by_parent: PersistentMap<ServiceName, BTreeSet<RouteName>>,
    /// Whose word on who a workload is counts.
    pub(crate) attestors: BTreeMap<Label, Arc<Attestor>>,
    /// What people call the gateways.
    pub(crate) gateway_names: BTreeMap<NodeId, GatewayName>,
}

/// What a command answers when it is carried out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandOutcome {
    /// It is done; there is nothing to tell.
    Done,
    /// The token may be used once more by whoever asked.
    Token {
        /// What it is for.
        kind: TokenKind,
    },
    /// The service is exported.
    Exported {
        /// Its handle, which may be an older one than the command's.
        handle: ServiceHandle,
        /// Clusters that the command names and that no link leads to yet.
        unlinked: Vec<ClusterName>,
    },
    /// The link is made.
    Link {
        /// True when it replaced the link to the same cluster.
        replaced: bool,
    },
    /// The virtual addresses of the names, in their order, or why one has none.
    Vips {
        /// One for each.
        vips: Vec<Result<Vip, Refusal>>,
    },
    /// What became of several changes.
    Changed {
        /// How many of the first ones were made.
        done: u64,
        /// Why the one after them was refused, if there is one.
        refused: Option<Refusal>,
    },
}

/// What became of a command.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedCommand {
    /// The answer to whoever proposed it.
    pub outcome: Result<CommandOutcome, Refusal>,
    /// What changed, for watchers. A refused command may still have purged what had expired.
    pub events: Vec<CatalogEvent>,
}

/// When and for whom a command is applied.
#[derive(Clone, Copy)]
pub(crate) struct CommandContext<'a> {
    pub(crate) revision: Revision,
    pub(crate) at: u64,
    pub(crate) by: &'a str,
}

/// What a command that was carried out answers, and what it changed.
pub(crate) type CommandEffect = (CommandOutcome, Vec<CatalogEvent>);

/// The effect of a command that answers nothing.
pub(crate) fn done(events: impl Into<Vec<CatalogEvent>>) -> CommandEffect {
    (CommandOutcome::Done, events.into())
}

impl Catalog {
    /// The layout of an encoded catalog. A new layout adds fields at the end, and they start out empty.
    pub const VERSION: u16 = 3;

    /// How many of the last fields a catalog encoded in the layout `version` lacks, or nothing if this release does not know that
    /// layout. Empty, each of them is one zero byte.
    pub fn missing_fields(version: u16) -> Option<usize> {
        match version {
            Self::VERSION => Some(0),
            2 => Some(1), // names of gateways
            1 => Some(7), // access policies, routes and attestors, too
            _ => None,
        }
    }

    /// The oldest layout that has room for what is in this catalog. It is written in that one, so that gateways of the release before
    /// can read it for as long as nothing is in it that they do not know.
    pub fn layout(&self) -> u16 {
        if self.gateway_names.is_empty() { 2 } else { Self::VERSION }
    }

    /// A catalog with no cluster, at revision 0.
    pub fn new() -> Self {
        Self::default()
    }

    /// Carries out `command`, the log's entry at `revision`, or refuses it.
    ///
    /// A refused command changes nothing except that it is audited and that long expired tokens and invites are purged. Every command
    /// is audited but those that are not to be ([`CommandBody::is_audited`]).
    /// A revision that is not newer than the catalog's changes nothing at all, so a log may be replayed.
    pub fn apply(&mut self, revision: Revision, command: &Command) -> AppliedCommand {
        if revision <= self.revision {
            let refusal = Refusal::RevisionReplayed { have: self.revision, asked: revision };
            return AppliedCommand { outcome: Err(refusal), events: Vec::new() };
        }
        self.revision = revision;
        let mut events = Vec::new();
        self.purge(command.at, &mut events);
        let context = CommandContext { revision, at: command.at, by: &command.by };
        let outcome =
            match limits::check_actor(&command.by).and_then(|()| self.execute(context, &command.body)) {
                Ok((outcome, new)) => {
                    let known = events.len();
                    let new: Vec<CatalogEvent> =
                        new.into_iter().filter(|event| !events[..known].contains(event)).collect();
                    events.extend(new);
                    Ok(outcome)
                }
                Err(refusal) => Err(refusal),
            };
        self.record_audit(context, &command.body, outcome.as_ref().err());
        AppliedCommand { outcome, events }
    }

    fn execute(&mut self, context: CommandContext<'_>, body: &CommandBody) -> Result<CommandEffect, Refusal> {
        match body {
            CommandBody::InitCluster(c) => self.init_cluster(context, c),
            CommandBody::AddGateway(c) => self.add_gateway(&c.facts),
            CommandBody::UpdateGateway(c) => self.update_gateway(&c.facts),
            CommandBody::RemoveGateway(c) => self.remove_gateway(context, c),
            CommandBody::CreateToken(c) => self.create_token(context, c),
            CommandBody::UseToken(c) => self.use_token(context, c),
            CommandBody::RevokeToken(c) => self.revoke_token(c.id),
            CommandBody::DeclarePorts(c) => self.declare_ports(context, c),
            CommandBody::RemoveService(c) => self.remove_service(&c.name),
            CommandBody::Export(c) => self.export(context, c),
            CommandBody::Unexport(c) => self.unexport(context, c),
            CommandBody::CreateInvite(c) => self.create_invite(context, c),
            CommandBody::RevokeInvite(c) => self.revoke_invite(c.id),
            CommandBody::EstablishLink(c) => self.establish_link(context, c),
            CommandBody::UpdateLinkPeer(c) => self.update_link_peer(context, c),
            CommandBody::RemoveLink(c) => self.remove_link(context, &c.cluster),
            CommandBody::RotateKeys(c) => self.rotate_keys(c),
            CommandBody::DropKeys(c) => self.drop_keys(c),
            CommandBody::DrainGateway(c) => self.drain_gateway(c),
            CommandBody::NameGateway(c) => self.name_gateway(c),
            CommandBody::PauseLink(c) => self.pause_link(context, c),
            CommandBody::SetLinkPolicy(c) => self.set_link_policy(context, c),
            CommandBody::StageRoot(c) => self.stage_root(context, c),
            CommandBody::ActivateRoot(c) => self.activate_root(context, c),
            CommandBody::DropRoot(c) => self.drop_root(context, c),
            CommandBody::ConfirmRoots(c) => self.confirm_roots(c),
            CommandBody::Revoke(c) => self.revoke(context, c),
            CommandBody::Reinstate(c) => self.reinstate(context, c),
            CommandBody::ChangeIf(c) => self.change_if(context, c),
            CommandBody::ChangeAll(c) => self.change_all(context, c),
            CommandBody::AllocateVips(c) => self.allocate_vips(c),
            CommandBody::SetAccessPolicy(c) => self.set_access_policy(c),
            CommandBody::RemoveAccessPolicy(c) => self.remove_access_policy(c),
            CommandBody::SetRoute(c) => self.set_route(c),
            CommandBody::RemoveRoute(c) => self.remove_route(c),
            CommandBody::SetAttestor(c) => self.set_attestor(c),
            CommandBody::RemoveAttestor(c) => self.remove_attestor(c),
            CommandBody::AdmitWorkload(c) => self.admit_workload(context, c),
            CommandBody::DefineService(c) => self.define_service(context, c),
        }
    }

    /// Forgets tokens and invites that expired a while before `at`, and revocations that refuse nothing any more.
    fn purge(&mut self, at: u64, events: &mut Vec<CatalogEvent>) {
        if at < self.purge_at {
            return;
        }
        let revocations = self.revoked.len();
        self.revoked.retain(|_, revoked| revoked.ends_at > at);
        if self.revoked.len() < revocations {
            self.mark_own_trust_changed(self.revision);
            events.push(CatalogEvent::ClusterChanged);
        }
        let before = self.tokens.len() + self.invites.len();
        self.tokens.retain(|_, token| purge_time(token.expires_at) > at);
        self.invites.retain(|_, invite| purge_time(invite.expires_at) > at);
        let tokens = self.tokens.values().map(|token| purge_time(token.expires_at));
        let invites = self.invites.values().map(|invite| purge_time(invite.expires_at));
        let revocations = self.revoked.values().map(|revoked| revoked.ends_at);
        self.purge_at = tokens.chain(invites).chain(revocations).min().unwrap_or(u64::MAX);
        if self.tokens.len() + self.invites.len() < before {
            events.push(CatalogEvent::TokensChanged);
        }
    }

    /// Whom this cluster trusts changes at `revision`, by something that this cluster says of itself.
    pub(crate) fn mark_own_trust_changed(&mut self, revision: Revision) {
        (self.trust_changed, self.own_trust_changed) = (revision, revision);
    }

    /// Sees to it that something which expires at `expires_at` is purged in time.
    pub(crate) fn schedule_purge(&mut self, expires_at: u64) {
        self.purge_at = self.purge_at.min(purge_time(expires_at));
    }

    pub(crate) fn record_audit(
        &mut self,
        context: CommandContext<'_>,
        body: &CommandBody,
        refused: Option<&Refusal>,
    ) {
        let refused_as_a_whole = matches!(body, CommandBody::ChangeAll(_)) && refused.is_some();
        if !body.is_audited() && !refused_as_a_whole {
            return;
        }
        while self.audit.len() >= MAX_AUDIT_ENTRIES {
            self.audit.pop_front();
        }
        self.audit.push_back(Arc::new(AuditEntry {
            revision: context.revision,
            at: context.at,
            by: truncate(context.by, MAX_ACTOR_LEN).to_owned(),
            command: body.name().to_owned(),
            subject: truncate(&body.subject(), 256).to_owned(),
            refused: refused.cloned(),
        }));
    }
}

/// When something that expires at `expires_at` is forgotten.
fn purge_time(expires_at: u64) -> u64 {
    expires_at.saturating_add(TOMBSTONE_SECS)
}
