//! Membership in a federation: the roster, invitations and refusals.

use crate::catalog::{CommandContext, CommandEffect, done};
use crate::command::CommandName;
use crate::persistent_map::PersistentMap;
use crate::{
    AdmissionTerms, Catalog, CatalogEvent, CatalogLimit, CommandRefusal, EnterFederation,
    FederationRecord, InviteId, InviteMembers, InviteState, MemberDeparture, MergeRule,
    RecordStatements, RefuseMember, Roster, SetFederationMerge, StatementCause, StatementError,
    VerifiedStatement,
};
use causeway_model::federation::{MAX_MEMBERS, MemberDecision, Statement, StatementBody};
use causeway_model::{ClusterFacts, ClusterLabels, ClusterName};
use std::sync::Arc;

impl From<StatementError> for CommandRefusal {
    fn from(error: StatementError) -> Self {
        match error {
            StatementError::NotAdmitter => Self::NotAdmitter,
            other => Self::MembershipConflict { cause: other.to_string() },
        }
    }
}

impl Catalog {
    /// The federation of which this cluster is a member.
    pub fn federation(&self) -> Option<&FederationRecord> {
        self.last_federation().filter(|federation| federation.is_member())
    }

    /// Like [`Catalog::federation`], but also while joining, and after leaving or being removed.
    pub fn last_federation(&self) -> Option<&FederationRecord> {
        self.federation.as_deref()
    }

    /// Like [`Catalog::federation`], with the refusal for a cluster that is in none.
    pub fn require_federation(&self) -> Result<&FederationRecord, CommandRefusal> {
        self.require_facts()?;
        self.federation().ok_or(CommandRefusal::NoFederation)
    }

    /// Refuses if this cluster is a member of a federation.
    pub fn require_no_federation(&self) -> Result<(), CommandRefusal> {
        let name = self.federation().map(|federation| federation.roster.name().clone());
        name.map_or(Ok(()), |name| Err(CommandRefusal::FederationExists { name }))
    }

    fn require_admitter(&self) -> Result<&FederationRecord, CommandRefusal> {
        let federation = self.require_federation()?;
        let own = federation.own_member().filter(|own| own.is_admitter());
        own.map(|_| federation).ok_or(CommandRefusal::NotAdmitter)
    }

    /// Checks that the invitation `id` is valid for `cluster` at `at`, in Unix seconds.
    pub fn check_member_invitation(
        &self,
        id: InviteId,
        cluster: &ClusterName,
        at: u64,
    ) -> Result<&AdmissionTerms, CommandRefusal> {
        self.require_admitter()?;
        let invite = self.invites.get(&id).ok_or(CommandRefusal::InviteUnknown { id })?;
        let terms = invite.federation.as_ref().ok_or(CommandRefusal::InviteUnknown { id })?;
        invite.check_for(cluster, at).map(|()| terms)
    }

    /// Checks that `cluster` can join with the invitation `id` at `at`, in Unix seconds.
    pub fn check_member_admission(
        &self,
        id: InviteId,
        cluster: &ClusterFacts,
        at: u64,
    ) -> Result<&AdmissionTerms, CommandRefusal> {
        let terms = self.check_member_invitation(id, &cluster.name, at)?;
        let roster = &self.require_admitter()?.roster;
        for other in roster.members().map(|member| &member.cluster) {
            let taken = if other.name == cluster.name {
                format!("name {}", other.name)
            } else if other.trust_domain == cluster.trust_domain {
                format!("trust domain {}", other.trust_domain)
            } else if other.id == cluster.id {
                format!("cluster ID {}", other.id)
            } else {
                continue;
            };
            let name = &other.name;
            let cause = format!(
                "member {name} already has the {taken}; create the cluster with another one, or \
                 first run `causeway federation remove {name}`"
            );
            return Err(CommandRefusal::MembershipConflict { cause });
        }
        // Leaving and joining again must not restore what an admitter has taken away.
        let mut users = roster.all_members().filter(|member| member.invite == Some(id.0));
        if users.any(|member| {
            member.cluster.name == cluster.name && member.has_changed_terms(roster.log())
        }) {
            let cause = format!(
                "{} was relabeled or demoted after it used this invitation; ask for a new one",
                cluster.name
            );
            return Err(CommandRefusal::MembershipConflict { cause });
        }
        // A new member gets its updates from its admitter until the others know it.
        if self.require_federation()?.refused.contains(&cluster.name) {
            let cause = format!("the admitter refuses {}; ask another admitter", cluster.name);
            return Err(CommandRefusal::MembershipConflict { cause });
        }
        self.check_peer_conflict(cluster).map(|()| terms)
    }

    pub(crate) fn enter_federation(
        &mut self,
        context: CommandContext<'_>,
        c: &EnterFederation,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        self.require_no_federation()?;
        let roster = Roster::found(&c.founding).ok_or(StatementError::Invalid)?;
        let mut refused = c.refused.clone();
        let earlier = self.last_federation().filter(|last| last.roster.id() == roster.id());
        refused.extend(earlier.into_iter().flat_map(|earlier| earlier.refused.clone()));
        CatalogLimit::Links.check(refused.len())?;
        let federation = FederationRecord {
            roster,
            own: c.own,
            refused,
            merge_namespaces: MergeRule::None,
            link_keys: PersistentMap::default(),
            pinned: earlier.map(|earlier| earlier.pinned.clone()).unwrap_or_default(),
        };
        Ok(done(self.replace_federation(context, federation)))
    }

    pub(crate) fn record_statements(
        &mut self,
        context: CommandContext<'_>,
        c: &RecordStatements,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let mut federation = self.last_federation().ok_or(CommandRefusal::NoFederation)?.clone();
        let mut audit = Vec::new();
        for id in c.takeovers.iter().filter(|_| c.statements.is_empty()) {
            let member = federation.roster.member(id).ok_or(StatementError::NotMember)?;
            let subject = format!("{} by a confirmed takeover", member.cluster.name);
            audit.push((CommandName::PromoteMember.as_str(), subject));
            federation.roster.expect_takeover(*id);
        }
        for VerifiedStatement { statement, link_key } in &c.statements {
            let content = &statement.content;
            if let StatementCause::Invite(id) = c.cause
                && let Some(MemberDecision::Admit { cluster, .. }) = content.decision()
            {
                self.check_member_admission(id, cluster, context.at)?;
            }
            if c.cause == StatementCause::Local {
                check_labels_version(&federation.roster, content)?;
            }
            let was_member = federation.is_member();
            let accepted = match c.takeovers.contains(&content.signer) {
                true => federation.roster.accept_confirmed(statement),
                false => federation.roster.accept(statement),
            };
            match accepted {
                Ok(()) => {}
                Err(_) if c.cause == StatementCause::Received => continue,
                Err(error) => return Err(error.into()),
            }
            if let Some(key) = link_key {
                federation.link_keys.insert(content.signer, *key);
            }
            // The history that a new member receives would displace its own audit log.
            if was_member && federation.roster.log().get(&statement.id).is_some() {
                audit.extend(audit_entry(&federation.roster, content));
            }
        }
        for (command, subject) in audit {
            self.push_audit(context, command, &subject, None);
        }
        let mut events = Vec::new();
        if let StatementCause::Invite(id) = c.cause {
            self.use_invitation(id);
            events.push(CatalogEvent::TokensChanged);
        }
        events.extend(self.replace_federation(context, federation));
        Ok(done(events))
    }

    fn use_invitation(&mut self, id: InviteId) {
        let Some(invite) = self.invites.get_mut(&id) else { return };
        let Some(terms) = &mut invite.federation else { return };
        terms.uses = terms.uses.saturating_sub(1);
        if terms.uses == 0 {
            invite.state = InviteState::Used;
        }
    }

    pub(crate) fn refuse_member(
        &mut self,
        context: CommandContext<'_>,
        c: &RefuseMember,
    ) -> Result<CommandEffect, CommandRefusal> {
        let mut federation = self.require_federation()?.clone();
        if self.require_facts()?.name == c.cluster {
            let rule = "that is this cluster; name another, or use `causeway federation leave`";
            return Err(CommandRefusal::invalid("member", c.cluster.as_str(), rule));
        }
        if c.refused {
            federation.refused.insert(c.cluster.clone());
            CatalogLimit::Links.check(federation.refused.len())?;
        } else {
            federation.refused.remove(&c.cluster);
            let named = federation.roster.named(&c.cluster);
            let replaced: Vec<_> =
                named.flat_map(|member| federation.predecessors(member)).collect();
            for id in replaced {
                if federation.roster.member(&id).is_some_and(|member| !member.is_current()) {
                    federation.pinned.remove(&id);
                }
            }
        }
        Ok(done(self.replace_federation(context, federation)))
    }

    pub(crate) fn invite_members(
        &mut self,
        context: CommandContext<'_>,
        c: &InviteMembers,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_admitter()?;
        if !(1..=MAX_MEMBERS).contains(&(c.terms.uses as usize)) {
            let uses = c.terms.uses.to_string();
            return Err(CommandRefusal::invalid("number of uses", &uses, "use 1 to 1000"));
        }
        let mut labels = c.terms.labels.as_map().clone();
        labels.extend(c.terms.own_labels.iter().map(|key| (key.clone(), "VALUE".to_owned())));
        if let Err(error) = ClusterLabels::try_from(labels) {
            let keys = Vec::from_iter(c.terms.own_labels.clone()).join(",");
            return Err(CommandRefusal::invalid("label keys", &keys, &error.to_string()));
        }
        let effect = self.create_invite(context, &c.invite)?;
        if let Some(invite) = self.invites.get_mut(&c.invite.id) {
            invite.federation = Some(c.terms.clone());
        }
        Ok(effect)
    }

    pub(crate) fn set_federation_merge(
        &mut self,
        context: CommandContext<'_>,
        c: &SetFederationMerge,
    ) -> Result<CommandEffect, CommandRefusal> {
        let mut federation = self.require_federation()?.clone();
        if let MergeRule::Only(namespaces) = &c.merge_namespaces {
            CatalogLimit::MergeNamespaces.check(namespaces.len())?;
        }
        federation.merge_namespaces.clone_from(&c.merge_namespaces);
        self.federation = Some(Arc::new(federation));
        let mut events = Vec::new();
        self.links.update_where(
            |link| link.federated && link.merge_namespaces != c.merge_namespaces,
            |link| {
                link.merge_namespaces.clone_from(&c.merge_namespaces);
                link.changed = context.revision;
                events.push(CatalogEvent::LinkChanged(link.peer.name.clone()));
            },
        );
        Ok(done(events))
    }

    /// Stores `federation`, and updates all that depends on it.
    fn replace_federation(
        &mut self,
        context: CommandContext<'_>,
        federation: FederationRecord,
    ) -> Vec<CatalogEvent> {
        let own_labels = |catalog: &Self| Some(catalog.federation()?.own_member()?.labels.clone());
        let labels = own_labels(self);
        let before = self.federation.replace(Arc::new(federation));
        let mut events = Vec::new();
        if own_labels(self) != labels {
            if labels.is_none() {
                self.hold_exports();
            }
            self.access_changed = context.revision;
            events.push(CatalogEvent::ClusterChanged);
        }
        if let Some(before) = before {
            events.extend(self.follow_member_changes(context, &before.roster));
        }
        events.extend(self.sync_member_links(context));
        events.extend(self.revoke_invitations());
        events
    }

    /// Revokes the invitations that a removed member knows, or all if this cluster cannot admit.
    fn revoke_invitations(&mut self) -> Option<CatalogEvent> {
        let roster = self.require_admitter().ok().map(|federation| federation.roster.clone());
        let is_safe = |id: InviteId, roster: &Roster| {
            let mut users = roster.all_members().filter(|member| member.invite == Some(id.0));
            !users.any(|member| matches!(member.departure, Some(MemberDeparture::Removed(_))))
        };
        let mut event = None;
        self.invites.update_where(
            |invite| {
                invite.federation.is_some()
                    && invite.state == InviteState::Open
                    && !roster.as_ref().is_some_and(|roster| is_safe(invite.id, roster))
            },
            |invite| {
                invite.state = InviteState::Revoked;
                event = Some(CatalogEvent::TokensChanged);
            },
        );
        event
    }
}

/// Refuses an edit of labels that have changed since, because one of the two would be lost.
fn check_labels_version(roster: &Roster, content: &Statement) -> Result<(), CommandRefusal> {
    if let Some(MemberDecision::Relabel { version, .. }) = content.decision()
        && let Some(member) = roster.member(&content.subject())
        && *version <= member.labels_version
    {
        let name = &member.cluster.name;
        let cause = format!("the labels of {name} were changed at the same time; try again");
        return Err(CommandRefusal::MembershipConflict { cause });
    }
    Ok(())
}

/// The command and subject with which an accepted statement appears in the audit log.
fn audit_entry(roster: &Roster, content: &Statement) -> Option<(&'static str, String)> {
    let member = &roster.member(&content.subject())?.cluster.name;
    if matches!(content.body, StatementBody::Leave { .. }) {
        return Some((CommandName::LeaveFederation.as_str(), member.to_string()));
    }
    let subject = format!("{member} by {}", roster.member(&content.signer)?.cluster.name);
    Some(match content.decision()? {
        MemberDecision::Admit { .. } => (CommandName::AdmitMember.as_str(), subject),
        MemberDecision::Relabel { labels, .. } => {
            (CommandName::LabelMember.as_str(), format!("{subject}: {labels}"))
        }
        MemberDecision::Promote => (CommandName::PromoteMember.as_str(), subject),
        MemberDecision::Demote { .. } => (CommandName::DemoteMember.as_str(), subject),
        MemberDecision::Remove { .. } => (CommandName::RemoveMember.as_str(), subject),
    })
}
