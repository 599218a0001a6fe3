//! Derives links from the roster, in the command that changes it. A member is therefore never
//! removed but still linked.

use super::links::{by_node, new_link};
use crate::catalog::CommandContext;
use crate::validation::{check_revoked, check_trust_size};
use crate::{
    Catalog, CatalogEvent, CatalogLimit, CommandRefusal, EstablishLink, FederationMember,
    FederationRecord, LinkRecord, MemberStanding, Roster,
};
use causeway_model::federation::MemberProfile;
use causeway_model::{ClusterLabels, ClusterName, Revision};
use std::sync::Arc;

impl Catalog {
    /// The labels of this cluster or a linked one, if it is a member of the federation.
    pub fn cluster_labels(&self, cluster: &ClusterName) -> Option<&ClusterLabels> {
        let federation = self.federation()?;
        let id = self.links.get(cluster).map_or(Some(federation.own), |link| link.member)?;
        let member = federation.roster.member(&id)?;
        (member.cluster.name == *cluster).then_some(&member.labels)
    }

    /// Whether the federation made `link`, but the other member does not.
    pub fn is_refused_by(&self, link: &LinkRecord) -> bool {
        self.federation().is_some_and(|federation| self.is_refused_in(&federation.roster, link))
    }

    fn is_refused_in(&self, roster: &Roster, link: &LinkRecord) -> bool {
        let refuses = || {
            let profile = roster.profile(roster.member(&link.member?)?)?;
            Some(profile.refuses.contains(&self.cluster.as_ref()?.facts.id))
        };
        link.federated && refuses() == Some(true)
    }

    /// Whether this cluster has a link with `member`, or why not.
    pub fn member_standing(&self, member: &FederationMember) -> MemberStanding {
        if !member.is_current() {
            return MemberStanding::Departed;
        }
        let Some(federation) = self.federation() else {
            return MemberStanding::Departed;
        };
        match self.link_of(member) {
            Some(link) if self.is_refused_by(link) => MemberStanding::RefusedByPeer,
            Some(link) if link.federated => MemberStanding::Linked,
            Some(_) => MemberStanding::Pairwise,
            None => self.link_obstacle(federation, member).unwrap_or(MemberStanding::Pending),
        }
    }

    fn link_of(&self, member: &FederationMember) -> Option<&LinkRecord> {
        self.links.get(&member.cluster.name).filter(|link| link.member == Some(member.id))
    }

    /// What keeps a current member without a link from getting one.
    fn link_obstacle(
        &self,
        federation: &FederationRecord,
        member: &FederationMember,
    ) -> Option<MemberStanding> {
        let name = &member.cluster.name;
        if member.id == federation.own {
            return Some(MemberStanding::Own);
        }
        if federation.refused.contains(name) {
            return Some(MemberStanding::Refused);
        }
        let Some(profile) = federation.roster.profile(member) else {
            return Some(MemberStanding::Pending);
        };
        // A pairwise link is with this member if the member confirms all its roots.
        let is_confirmed = |link: &LinkRecord| {
            link.member.is_none() && link.roots.iter().all(|root| profile.roots.contains(root))
        };
        let vacancy = match self.links.get(name) {
            Some(link) if is_confirmed(link) => Ok(()),
            Some(_) => Err(CommandRefusal::LinkNameClash { peer: name.clone() }),
            None => CatalogLimit::Links.check(self.links.len() + 1),
        };
        if let Err(refusal) = vacancy.and_then(|()| self.check_peer_conflict(&member.cluster)) {
            return Some(MemberStanding::Conflict(refusal));
        }
        (!federation.predecessors(member).is_empty()).then_some(MemberStanding::KeyChanged)
    }

    /// Applies the labels and profiles that changed since `before` to existing links.
    pub(super) fn follow_member_changes(
        &mut self,
        context: CommandContext<'_>,
        before: &Roster,
    ) -> Vec<CatalogEvent> {
        let Some(federation) = self.federation.clone() else { return Vec::new() };
        let mut events = Vec::new();
        for member in federation.roster.members() {
            let Some(old) = before.member(&member.id) else { continue };
            let relabeled = old.labels != member.labels;
            let moved = old.profile != member.profile;
            if !relabeled && !moved {
                continue;
            }
            let Some(old_link) = self.link_of(member) else { continue };
            let mut link = old_link.clone();
            if moved && let Some(profile) = federation.roster.profile(member) {
                apply_profile(&mut link, profile);
            }
            let retrusted = link.roots != old_link.roots
                || link.revoked != old_link.revoked
                || self.is_refused_by(&link) != self.is_refused_in(before, &link);
            if !relabeled && !retrusted && link.gateways == old_link.gateways {
                continue;
            }
            if retrusted {
                link.trust_changed = context.revision;
                self.trust_changed = context.revision;
            }
            events.push(self.store_member_link(context, link));
        }
        events
    }

    /// Removes and creates links until they match the roster.
    pub(crate) fn sync_member_links(&mut self, context: CommandContext<'_>) -> Vec<CatalogEvent> {
        let Some(mut federation) = self.last_federation().cloned() else { return Vec::new() };
        let mut events = self.unlink_former_members(context, &federation);
        if !federation.is_member() {
            return events;
        }
        let roster = federation.roster.clone();
        let mut unlinked: Vec<_> =
            roster.members().filter(|member| self.link_of(member).is_none()).collect();
        unlinked.sort_by_key(|member| member.position);
        for member in unlinked {
            if self.link_obstacle(&federation, member).is_some() {
                continue;
            }
            let pairwise = self.links.get(&member.cluster.name).cloned();
            let link = pairwise.or_else(|| federated_link(context, &federation, member));
            let Some(mut link) = link else { continue };
            if link.federated {
                self.trust_changed = context.revision;
            }
            link.member = Some(member.id);
            federation.pinned.insert(member.id, ());
            events.push(self.store_member_link(context, link));
        }
        self.federation = Some(Arc::new(federation));
        events
    }

    fn unlink_former_members(
        &mut self,
        context: CommandContext<'_>,
        federation: &FederationRecord,
    ) -> Vec<CatalogEvent> {
        let is_member = federation.is_member();
        let former = self.links.values().filter(|link| {
            link.member.is_some_and(|id| {
                !is_member
                    || !federation.roster.member(&id).is_some_and(FederationMember::is_current)
                    || federation.refused.contains(&link.peer.name)
            })
        });
        let former: Vec<LinkRecord> = former.cloned().collect();
        let mut events = Vec::new();
        for link in former {
            if link.federated {
                self.links.remove(&link.peer.name);
                self.trust_changed = context.revision;
                self.access_changed = context.revision;
                events.push(CatalogEvent::LinkRemoved(link.peer.name));
            } else {
                events.push(self.store_member_link(context, LinkRecord { member: None, ..link }));
            }
        }
        events
    }

    fn store_member_link(&mut self, context: CommandContext<'_>, link: LinkRecord) -> CatalogEvent {
        let name = link.peer.name.clone();
        self.links.insert(name.clone(), LinkRecord { changed: context.revision, ..link });
        // Policies select members by their labels.
        self.access_changed = context.revision;
        CatalogEvent::LinkChanged(name)
    }
}

fn federated_link(
    context: CommandContext<'_>,
    federation: &FederationRecord,
    member: &FederationMember,
) -> Option<LinkRecord> {
    let profile = federation.roster.profile(member)?;
    let establish = EstablishLink {
        invite: None,
        peer: member.cluster.clone(),
        roots: profile.roots.clone(),
        gateways: profile.gateways.clone(),
        key: *federation.link_keys.get(&member.id)?,
        merge_namespaces: federation.merge_namespaces.clone(),
    };
    let mut link = LinkRecord { federated: true, transit: true, ..new_link(context, &establish) };
    apply_profile(&mut link, profile);
    Some(link)
}

/// Repairs a link that was down while its peer changed roots or addresses.
fn apply_profile(link: &mut LinkRecord, profile: &MemberProfile) {
    if !link.federated || profile.revision <= link.peer_revision {
        return;
    }
    // The peer's facts of the same revision say more, and must still apply.
    link.peer_revision = Revision(profile.revision.0 - 1);
    link.roots.clone_from(&profile.roots);
    link.gateways = by_node(&profile.gateways);
    for new in &profile.revoked {
        match link.revoked.iter_mut().find(|known| known.subject == new.subject) {
            Some(known) => known.issued_before = new.issued_before,
            None => link.revoked.push(new.clone()),
        }
    }
    let size = check_trust_size(&link.peer.trust_domain, &link.roots, &link.revoked);
    if size.and(check_revoked(&link.revoked)).is_err() {
        link.revoked.clone_from(&profile.revoked);
    }
}
