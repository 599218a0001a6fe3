//! Link invites and links.

use super::tokens::check_expiry;
use crate::catalog::{CommandContext, CommandEffect, done};
use crate::validation::{
    check_gateways, check_locality, check_revoked, check_roots, check_trust_size,
};
use crate::{
    Catalog, CatalogEvent, CatalogLimit, CommandOutcome, CommandRefusal, CreateInvite,
    EstablishLink, InviteId, InviteRecord, InviteState, LinkRecord, MergeRule, PauseLink,
    SetLinkPolicy, UpdateLinkPeer,
};
use causeway_model::{ClusterFacts, ClusterName, GatewayFacts, NodeId, Revision, StalePolicy};
use std::collections::BTreeMap;

impl Catalog {
    pub(crate) fn create_invite(
        &mut self,
        context: CommandContext<'_>,
        c: &CreateInvite,
    ) -> Result<CommandEffect, CommandRefusal> {
        let own = self.require_facts()?;
        if self.invites.contains_key(&c.id) {
            return Err(CommandRefusal::InviteExists { id: c.id });
        }
        check_expiry("link invite expiry", c.expires_at, context.at)?;
        if c.for_cluster.as_ref() == Some(&own.name) {
            return Err(CommandRefusal::invalid(
                "invited cluster",
                own.name.as_str(),
                "invite a cluster other than this one",
            ));
        }
        if self.invites.len() >= CatalogLimit::Invites.limit() {
            self.invites.retain(|_, invite| invite.check(context.at).is_ok());
        }
        CatalogLimit::Invites.check(self.invites.len() + 1)?;
        self.schedule_purge(c.expires_at);
        let invite = InviteRecord {
            id: c.id,
            verifier: c.verifier,
            for_cluster: c.for_cluster.clone(),
            expires_at: c.expires_at,
            state: InviteState::Open,
            created_at: context.at,
            created_by: context.by.to_owned(),
            federation: None,
        };
        self.invites.insert(c.id, invite);
        Ok(done([CatalogEvent::TokensChanged]))
    }

    pub(crate) fn revoke_invite(&mut self, id: InviteId) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let invite = self.invites.get_mut(&id).ok_or(CommandRefusal::InviteUnknown { id })?;
        match invite.state {
            InviteState::Used => Err(CommandRefusal::InviteUsed { id }),
            InviteState::Revoked => Ok(done([])),
            InviteState::Open => {
                invite.state = InviteState::Revoked;
                Ok(done([CatalogEvent::TokensChanged]))
            }
        }
    }

    pub(crate) fn establish_link(
        &mut self,
        context: CommandContext<'_>,
        c: &EstablishLink,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        if let Some(id) = c.invite {
            let invite = self.invites.get(&id).filter(|invite| invite.federation.is_none());
            let invite = invite.ok_or(CommandRefusal::InviteUnknown { id })?;
            invite.check_for(&c.peer.name, context.at)?;
        }
        check_locality(&c.peer.locality)?;
        check_roots(&c.roots)?;
        check_trust_size(&c.peer.trust_domain, &c.roots, [])?;
        check_gateways(&c.gateways)?;
        if let MergeRule::Only(namespaces) = &c.merge_namespaces {
            CatalogLimit::MergeNamespaces.check(namespaces.len())?;
        }
        self.check_peer_conflict(&c.peer)?;
        let replaced = self.links.contains_key(&c.peer.name);
        CatalogLimit::Links.check(self.links.len() + usize::from(!replaced))?;

        let mut events = vec![CatalogEvent::LinkChanged(c.peer.name.clone())];
        if let Some(invite) = c.invite.and_then(|id| self.invites.get_mut(&id)) {
            invite.state = InviteState::Used;
            events.push(CatalogEvent::TokensChanged);
        }
        self.links.insert(c.peer.name.clone(), new_link(context, c));
        self.trust_changed = context.revision;
        events.extend(self.follow_pairwise_change(context));
        Ok((CommandOutcome::Link { replaced }, events))
    }

    /// Refuses a peer that shares its trust domain, ID or name with this cluster or another linked
    /// one.
    pub(super) fn check_peer_conflict(&self, peer: &ClusterFacts) -> Result<(), CommandRefusal> {
        let own = self.require_facts()?;
        let same = |o: &ClusterFacts| {
            o.name == peer.name && o.id == peer.id && o.trust_domain == peer.trust_domain
        };
        let linked = self.links.values().map(|link| &link.peer).filter(|other| !same(other));
        let others: Vec<&ClusterFacts> = std::iter::once(own).chain(linked).collect();
        let name = || peer.name.clone();
        if let Some(other) = others.iter().find(|other| other.trust_domain == peer.trust_domain) {
            let trust_domain = peer.trust_domain.clone();
            return Err(CommandRefusal::LinkTrustDomainClash {
                peer: name(),
                trust_domain,
                holder: other.name.clone(),
            });
        }
        if let Some(other) = others.iter().find(|other| other.id == peer.id) {
            return Err(CommandRefusal::LinkIdClash {
                peer: name(),
                id: peer.id,
                holder: other.name.clone(),
            });
        }
        if others.iter().any(|other| other.name == peer.name) {
            return Err(CommandRefusal::LinkNameClash { peer: name() });
        }
        Ok(())
    }

    pub(crate) fn update_link_peer(
        &mut self,
        context: CommandContext<'_>,
        c: &UpdateLinkPeer,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let unknown = || CommandRefusal::LinkUnknown { cluster: c.cluster.clone() };
        let link = self.links.get_mut(&c.cluster).ok_or_else(unknown)?;
        if c.peer_revision <= link.peer_revision {
            let cluster = c.cluster.clone();
            let have = link.peer_revision;
            return Err(CommandRefusal::LinkPeerStale { cluster, have, asked: c.peer_revision });
        }
        check_roots(&c.roots)?;
        check_gateways(&c.gateways)?;
        check_revoked(&c.revoked)?;
        check_trust_size(&link.peer.trust_domain, &c.roots, &c.revoked)?;
        link.peer_revision = c.peer_revision;
        let gateways = by_node(&c.gateways);
        let same = link.roots == c.roots && link.gateways == gateways;
        if same && link.revoked == c.revoked && link.peer_paused == c.paused {
            return Ok(done([]));
        }
        if link.roots != c.roots || link.revoked != c.revoked {
            link.trust_changed = context.revision;
            self.trust_changed = context.revision;
        }
        link.revoked.clone_from(&c.revoked);
        link.peer_paused = c.paused;
        link.roots.clone_from(&c.roots);
        link.gateways = gateways;
        link.changed = context.revision;
        let mut events = vec![CatalogEvent::LinkChanged(c.cluster.clone())];
        // A member's profile may confirm the new roots.
        if link.member.is_none() {
            events.extend(self.sync_member_links(context));
        }
        Ok(done(events))
    }

    pub(crate) fn pause_link(
        &mut self,
        context: CommandContext<'_>,
        c: &PauseLink,
    ) -> Result<CommandEffect, CommandRefusal> {
        let link = self.link_mut(&c.cluster)?;
        if link.paused == c.paused {
            return Ok(done([]));
        }
        link.paused = c.paused;
        link.changed = context.revision;
        Ok(done([CatalogEvent::LinkChanged(c.cluster.clone())]))
    }

    pub(crate) fn set_link_policy(
        &mut self,
        context: CommandContext<'_>,
        c: &SetLinkPolicy,
    ) -> Result<CommandEffect, CommandRefusal> {
        if let MergeRule::Only(namespaces) = &c.merge_namespaces {
            CatalogLimit::MergeNamespaces.check(namespaces.len())?;
        }
        let link = self.link_mut(&c.cluster)?;
        let same = link.stale == c.stale && link.transit == c.transit;
        if same && link.merge_namespaces == c.merge_namespaces {
            return Ok(done([]));
        }
        link.merge_namespaces.clone_from(&c.merge_namespaces);
        link.stale = c.stale;
        link.transit = c.transit;
        link.changed = context.revision;
        Ok(done([CatalogEvent::LinkChanged(c.cluster.clone())]))
    }

    fn link_mut(&mut self, cluster: &ClusterName) -> Result<&mut LinkRecord, CommandRefusal> {
        self.require_facts()?;
        self.links
            .get_mut(cluster)
            .ok_or_else(|| CommandRefusal::LinkUnknown { cluster: cluster.clone() })
    }

    pub(crate) fn remove_link(
        &mut self,
        context: CommandContext<'_>,
        cluster: &ClusterName,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        if self.links.get(cluster).is_some_and(|link| link.federated) {
            return Err(CommandRefusal::LinkFederated { cluster: cluster.clone() });
        }
        if self.links.remove(cluster).is_none() {
            return Err(CommandRefusal::LinkUnknown { cluster: cluster.clone() });
        }
        self.trust_changed = context.revision;
        let mut events = vec![CatalogEvent::LinkRemoved(cluster.clone())];
        events.extend(self.follow_pairwise_change(context));
        Ok(done(events))
    }

    /// A pairwise link takes the place of the federation's link with the same member.
    fn follow_pairwise_change(&mut self, context: CommandContext<'_>) -> Vec<CatalogEvent> {
        if self.federation().is_some() {
            self.access_changed = context.revision;
        }
        self.sync_member_links(context)
    }
}

pub(super) fn new_link(context: CommandContext<'_>, c: &EstablishLink) -> LinkRecord {
    LinkRecord {
        peer: c.peer.clone(),
        roots: c.roots.clone(),
        gateways: by_node(&c.gateways),
        key: c.key,
        merge_namespaces: c.merge_namespaces.clone(),
        peer_revision: Revision::default(),
        revoked: Vec::new(),
        peer_paused: false,
        paused: false,
        stale: StalePolicy::default(),
        transit: false,
        confirmed: Revision::default(),
        trust_changed: context.revision,
        established_at: context.at,
        established: context.revision,
        changed: context.revision,
        federated: false,
        member: None,
    }
}

pub(super) fn by_node(gateways: &[GatewayFacts]) -> BTreeMap<NodeId, GatewayFacts> {
    gateways.iter().map(|gateway| (gateway.node, gateway.clone())).collect()
}
