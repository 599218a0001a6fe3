//! The state machine: its state and command dispatch.

use crate::limits::{MAX_ACTOR_LEN, MAX_AUDIT_ENTRIES, TOMBSTONE_SECS, truncate};
use crate::link_map::LinkMap;
use crate::persistent_map::PersistentMap;
use crate::validation::check_actor;
use crate::vip::VipTable;
use crate::{
    AuditEntry, CatalogEvent, ClusterState, Command, CommandBody, CommandRefusal, EvacuationRecord,
    ExportRecord, ExportTo, FederationRecord, InviteId, InviteRecord, RevocationRecord,
    RouteRecord, ServiceRecord, TokenId, TokenKind, TokenRecord, TokenUser,
};
use causeway_model::{
    AccessPolicy, AccessTarget, Attestor, ClusterName, EgressPolicy, EvacuationScope, GatewayFacts,
    GatewayName, Label, NodeId, PolicyName, Revision, RevokedSubject, RouteName, ServiceHandle,
    ServiceName, Since, SpiffeId, Vip,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The desired state of one cluster.
///
/// A catalog is a pure function of the commands and revisions applied to it, so replicas that
/// applied the same log are equal. All of it is serialized. Large collections use
/// [`PersistentMap`], because readers hold the previous revision while the next one is built.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    pub(crate) revision: Revision,
    pub(crate) cluster: Option<ClusterState>,
    pub(crate) gateways: BTreeMap<NodeId, GatewayFacts>,
    /// Gateways that are draining.
    pub(crate) draining: BTreeSet<NodeId>,
    /// Removed gateways, with the removal time in seconds since the Unix epoch. Also holds the
    /// [lineage](Catalog::lineage).
    pub(crate) removed: BTreeMap<NodeId, u64>,
    /// Revocations, by subject.
    pub(crate) revoked: BTreeMap<RevokedSubject, RevocationRecord>,
    pub(crate) services: PersistentMap<ServiceName, ServiceRecord>,
    /// Reverse index of [`ServiceRecord::identities`].
    pub(crate) by_identity: PersistentMap<SpiffeId, PersistentMap<ServiceName, ()>>,
    pub(crate) exports: PersistentMap<ServiceName, ExportRecord>,
    /// Reverse index of [`ExportRecord::handle`].
    pub(crate) by_handle: PersistentMap<ServiceHandle, ServiceName>,
    pub(crate) links: LinkMap,
    pub(crate) tokens: PersistentMap<TokenId, TokenRecord>,
    pub(crate) invites: PersistentMap<InviteId, InviteRecord>,
    /// Revision of the last change to any trusted roots or revocations, local or linked.
    pub(crate) trust_changed: Revision,
    /// Revision of the last change to this cluster's own roots or revocations.
    pub(crate) own_trust_changed: Revision,
    /// The earliest time at which anything needs purging.
    pub(crate) purge_at: u64,
    pub(crate) audit: VecDeque<Arc<AuditEntry>>,
    /// Recent token uses, oldest first.
    pub(crate) last_uses: VecDeque<(TokenId, TokenUser)>,
    /// Virtual address allocations.
    pub(crate) vips: VipTable,
    /// Access policies.
    #[serde(with = "Since::<2>")]
    pub(crate) access: PersistentMap<PolicyName, Arc<AccessPolicy>>,
    /// Reverse index of [`AccessPolicy::service`].
    #[serde(with = "Since::<2>")]
    pub(crate) by_target: PersistentMap<AccessTarget, BTreeSet<PolicyName>>,
    /// Revision of the last access policy change.
    #[serde(with = "Since::<2>")]
    pub(crate) access_changed: Revision,
    /// Routes.
    #[serde(with = "Since::<2>")]
    pub(crate) routes: PersistentMap<RouteName, RouteRecord>,
    /// Reverse index of [`Route::parent_refs`](causeway_model::Route::parent_refs).
    #[serde(with = "Since::<2>")]
    pub(crate) by_parent: PersistentMap<ServiceName, BTreeSet<RouteName>>,
    /// Attestors.
    #[serde(with = "Since::<2>")]
    pub(crate) attestors: PersistentMap<Label, Arc<Attestor>>,
    /// Human-readable gateway names.
    #[serde(with = "Since::<3>")]
    pub(crate) gateway_names: BTreeMap<NodeId, GatewayName>,
    /// The federation that the cluster is in or was last in.
    #[serde(with = "Since::<4>")]
    pub(crate) federation: Option<Arc<FederationRecord>>,
    /// The targets that exports had when the cluster joined a federation, until they are shared.
    #[serde(with = "Since::<4>")]
    pub(crate) held_targets: PersistentMap<ServiceName, ExportTo>,
    /// Current and recent evacuations.
    #[serde(with = "Since::<4>")]
    pub(crate) evacuations: BTreeMap<EvacuationScope, EvacuationRecord>,
    /// Egress policies.
    #[serde(with = "Since::<4>")]
    pub(crate) egress: PersistentMap<PolicyName, Arc<EgressPolicy>>,
    /// The revision of their last change.
    #[serde(with = "Since::<4>")]
    pub(crate) egress_changed: Revision,
}

/// The result of a successful command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandOutcome {
    /// Success, with no further data.
    Done,
    /// The token use was accepted.
    Token {
        /// What the token grants.
        kind: TokenKind,
    },
    /// The service is exported.
    Exported {
        /// The export's handle. An existing export keeps its handle.
        handle: ServiceHandle,
        /// Target clusters that are not linked yet.
        unlinked: Vec<ClusterName>,
    },
    /// The link is established.
    Link {
        /// Whether it replaced an existing link to the same cluster.
        replaced: bool,
    },
    /// The result of a virtual address allocation.
    Vips {
        /// One result per name, in request order.
        vips: Vec<Result<Vip, CommandRefusal>>,
    },
    /// The result of a batch of changes.
    Changed {
        /// The number of changes applied, counted from the first.
        done: u64,
        /// Why the next change was refused, if one was.
        refused: Option<CommandRefusal>,
    },
}

/// The result of applying a command.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedCommand {
    /// The response for the proposer.
    pub outcome: Result<CommandOutcome, CommandRefusal>,
    /// Events for watchers. A refused command may still have purged expired records.
    pub events: Vec<CatalogEvent>,
}

/// The revision, time and actor of a command.
#[derive(Clone, Copy)]
pub(crate) struct CommandContext<'a> {
    pub(crate) revision: Revision,
    pub(crate) at: u64,
    pub(crate) by: &'a str,
}

/// The outcome and events of a successful command.
pub(crate) type CommandEffect = (CommandOutcome, Vec<CatalogEvent>);

/// The effect of a command that returns no data.
pub(crate) fn done(events: impl Into<Vec<CatalogEvent>>) -> CommandEffect {
    (CommandOutcome::Done, events.into())
}

impl Catalog {
    /// A catalog with no cluster, at revision 0.
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies or refuses `command`, the log entry at `revision`.
    ///
    /// A refused command only adds an audit entry and purges expired records.
    /// [`CommandBody::is_audited`] decides which commands are audited. A revision that is not newer
    /// than the catalog's changes nothing, so the log can be replayed.
    pub fn apply(&mut self, revision: Revision, command: &Command) -> AppliedCommand {
        if revision <= self.revision {
            let refusal = CommandRefusal::RevisionReplayed { have: self.revision, asked: revision };
            return AppliedCommand { outcome: Err(refusal), events: Vec::new() };
        }
        self.revision = revision;
        let mut events = Vec::new();
        self.purge(command.at, &mut events);
        let context = CommandContext { revision, at: command.at, by: &command.by };
        let outcome =
            match check_actor(&command.by).and_then(|()| self.execute(context, &command.body)) {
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

    pub(crate) fn execute(
        &mut self,
        context: CommandContext<'_>,
        body: &CommandBody,
    ) -> Result<CommandEffect, CommandRefusal> {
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
            CommandBody::ShareExports(c) => self.share_exports(context, c),
            CommandBody::Unexport(c) => self.unexport(context, c),
            CommandBody::CreateInvite(c) => self.create_invite(context, c),
            CommandBody::RevokeInvite(c) => self.revoke_invite(c.id),
            CommandBody::EstablishLink(c) => self.establish_link(context, c),
            CommandBody::UpdateLinkPeer(c) => self.update_link_peer(context, c),
            CommandBody::RemoveLink(c) => self.remove_link(context, &c.cluster),
            CommandBody::RotateSealKey(c) => self.rotate_seal_key(context, c),
            CommandBody::AllowLifetime(c) => self.allow_lifetime(c),
            CommandBody::RotateKeys(c) => self.rotate_keys(c),
            CommandBody::DropKeys(c) => self.drop_keys(c),
            CommandBody::DrainGateway(c) => self.drain_gateway(c),
            CommandBody::NameGateway(c) => self.name_gateway(c),
            CommandBody::EnterFederation(c) => self.enter_federation(context, c),
            CommandBody::RecordStatements(c) => self.record_statements(context, c),
            CommandBody::RefuseMember(c) => self.refuse_member(context, c),
            CommandBody::InviteMembers(c) => self.invite_members(context, c),
            CommandBody::SetFederationMerge(c) => self.set_federation_merge(context, c),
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
            CommandBody::SetAccessPolicy(c) => c.apply(self),
            CommandBody::RemoveAccessPolicy(c) => c.apply(self),
            CommandBody::SetRoute(c) => c.apply(self),
            CommandBody::RemoveRoute(c) => c.apply(self),
            CommandBody::SetEgressPolicy(c) => c.apply(self),
            CommandBody::RemoveEgressPolicy(c) => c.apply(self),
            CommandBody::SetAttestor(c) => c.apply(self),
            CommandBody::RemoveAttestor(c) => c.apply(self),
            CommandBody::AdmitWorkload(c) => self.admit_workload(context, c),
            CommandBody::DefineService(c) => self.define_service(context, c),
            CommandBody::Evacuate(c) => self.evacuate(context, c),
            CommandBody::AdvanceEvacuation(c) => self.advance_evacuation(c),
            CommandBody::UndoEvacuation(c) => self.undo_evacuation(context, c),
        }
    }

    /// Removes expired revocations, and tokens and invites whose tombstone period ended by `at`.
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

    /// Records that this cluster's own roots or revocations changed at `revision`.
    pub(crate) fn mark_own_trust_changed(&mut self, revision: Revision) {
        self.trust_changed = revision;
        self.own_trust_changed = revision;
    }

    /// Schedules a purge for a record that expires at `expires_at`.
    pub(crate) fn schedule_purge(&mut self, expires_at: u64) {
        self.purge_at = self.purge_at.min(purge_time(expires_at));
    }

    pub(crate) fn record_audit(
        &mut self,
        context: CommandContext<'_>,
        body: &CommandBody,
        refused: Option<&CommandRefusal>,
    ) {
        let refused_as_a_whole = matches!(body, CommandBody::ChangeAll(_)) && refused.is_some();
        if !body.is_audited() && !refused_as_a_whole {
            return;
        }
        self.push_audit(context, body.name(), &body.subject(), refused);
    }

    pub(crate) fn push_audit(
        &mut self,
        context: CommandContext<'_>,
        command: &str,
        subject: &str,
        refused: Option<&CommandRefusal>,
    ) {
        while self.audit.len() >= MAX_AUDIT_ENTRIES {
            self.audit.pop_front();
        }
        self.audit.push_back(Arc::new(AuditEntry {
            revision: context.revision,
            at: context.at,
            by: truncate(context.by, MAX_ACTOR_LEN).to_owned(),
            command: command.to_owned(),
            subject: truncate(subject, 256).to_owned(),
            refused: refused.cloned(),
        }));
    }
}

/// When to purge a record that expires at `expires_at`.
fn purge_time(expires_at: u64) -> u64 {
    expires_at.saturating_add(TOMBSTONE_SECS)
}
