//! The cluster's membership in a federation.

use crate::persistent_map::PersistentMap;
use crate::{CommandRefusal, FederationMember, LinkKey, MergeRule, Roster};
use causeway_model::ClusterName;
use causeway_model::federation::MemberId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The federation that the cluster is in or was last in, and its own choices about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FederationRecord {
    /// The members.
    pub roster: Roster,
    /// This cluster's ID among them.
    pub own: MemberId,
    /// The clusters that get no link.
    pub refused: BTreeSet<ClusterName>,
    /// The merge rule of new links.
    pub merge_namespaces: MergeRule,
    pub(crate) link_keys: PersistentMap<MemberId, LinkKey>,
    /// The members that have had a link. Another key cannot take their names or trust domains.
    pub(crate) pinned: PersistentMap<MemberId, ()>,
}

impl FederationRecord {
    /// This cluster as a member. `None` while it is joining.
    pub fn own_member(&self) -> Option<&FederationMember> {
        self.roster.member(&self.own)
    }

    /// Whether this cluster is a current member.
    pub fn is_member(&self) -> bool {
        self.own_member().is_some_and(FederationMember::is_current)
    }

    /// The pinned members that had the name or trust domain of `member` with another key.
    pub(crate) fn predecessors(&self, member: &FederationMember) -> Vec<MemberId> {
        let pinned = self.roster.all_members().filter(|other| {
            (other.cluster.name == member.cluster.name
                || other.cluster.trust_domain == member.cluster.trust_domain)
                && other.id.key != member.id.key
                && self.pinned.contains_key(&other.id)
        });
        pinned.map(|other| other.id).collect()
    }
}

/// Whether this cluster has a link with a member, or why not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberStanding {
    /// It is this cluster.
    Own,
    /// The federation made a link.
    Linked,
    /// There is a pairwise link, which the federation never changes or removes.
    Pairwise,
    /// The member refuses this cluster, so the link stays down.
    RefusedByPeer,
    /// This cluster refuses it.
    Refused,
    /// It has the name or trust domain of an earlier member, but another key. It gets a link once
    /// an operator accepts it with [`RefuseMember`](crate::RefuseMember).
    KeyChanged,
    /// It cannot have a link, for example because another cluster has its name or ID.
    Conflict(CommandRefusal),
    /// Its profile has not arrived.
    Pending,
    /// Its membership or this cluster's has ended.
    Departed,
}
