//! Types for the cluster's membership in a federation.

use crate::error::ApiWarning;
use crate::states::{MemberState, MembershipState};
use causeway_model::MaybeKnown;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What happens to the exports that a cluster has when it becomes a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ExportConsent {
    /// They reach the current and future members that they select.
    Share,
    /// They reach only pairwise links, until they are shared.
    Hold,
}

/// Request to create or join a federation. It has either `name` or `token`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FederationEntryRequest {
    /// The name of the federation to create.
    pub name: Option<String>,
    /// The invitation to join with.
    pub token: Option<String>,
    /// This cluster's labels. An invitation must allow their keys.
    pub labels: BTreeMap<String, String>,
    /// Clusters not to link with.
    pub refuse: Vec<String>,
    /// Namespaces in which members' services merge with local ones of the same name; `*` means all.
    pub merge_namespaces: Vec<String>,
    /// Required if the preview lists any export.
    pub existing_exports: Option<ExportConsent>,
    /// The `digest` of a preview. The request fails if the exports have changed since.
    pub previewed: Option<String>,
    /// For a member: exchange roots and addresses with the admitter that made `token`. The other
    /// fields have no effect.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reconnect: bool,
}

/// What creating or joining a federation would do.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FederationPreview {
    /// The federation's name.
    pub name: String,
    /// Its other members.
    pub members: Vec<String>,
    /// The exports that could reach more clusters if they are shared.
    pub exports: Vec<WidenedExport>,
    /// Identifies these exports and their targets.
    pub digest: String,
    /// Warnings about names in the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}

/// An export that could reach more clusters in a federation.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct WidenedExport {
    /// The service.
    pub service: String,
    /// Its targets, which also apply to future members.
    pub to: Vec<String>,
    /// The first ten current members that would gain access.
    pub members: Vec<String>,
    /// The number of further such members.
    pub omitted: usize,
}

/// Request to create an invitation to the federation.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MemberInviteRequest {
    /// The only cluster that may join.
    pub for_cluster: Option<String>,
    /// Lifetime, in seconds. Defaults to 900.
    pub ttl_seconds: Option<u64>,
    /// How many clusters may join. Defaults to 1; at most 1,000.
    pub uses: Option<u32>,
    /// Whether they become admitters.
    pub admitter: bool,
    /// Their labels.
    pub labels: BTreeMap<String, String>,
    /// The keys of further labels that they may set when they join.
    pub allow_labels: Vec<String>,
}

/// Changes a member for the whole federation. Omitted fields keep their value.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MemberUpdateRequest {
    /// Labels to add or replace.
    pub labels: BTreeMap<String, String>,
    /// The keys of labels to remove.
    pub remove_labels: Vec<String>,
    /// Whether it is an admitter.
    pub admitter: Option<bool>,
    /// Accept it as an admitter because all are lost. Only affects this cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub takeover: bool,
}

/// Changes what this cluster shares with its federation. Omitted fields keep their value.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FederationPolicyRequest {
    /// Namespaces in which members' services merge with local ones of the same name; `*` means all.
    pub merge_namespaces: Option<Vec<String>>,
    /// Shares all held exports.
    pub share_exports: bool,
}

/// Query parameters for leaving a federation.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FederationLeaveQuery {
    /// Leave even if no other member is an admitter.
    pub force: bool,
}

/// The federation, as this cluster knows it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct FederationInfo {
    /// Its name. Null if the state is `none`.
    pub name: Option<String>,
    /// This cluster's membership: `none`, `member`, `left` or `removed`.
    pub state: MaybeKnown<MembershipState>,
    /// All members, ordered by name. Empty unless this cluster is one.
    pub members: Vec<FederationMemberInfo>,
    /// The clusters that this one refuses, which need not be members.
    pub refused: Vec<String>,
    /// Namespaces in which members' services merge with local ones of the same name; `*` means all.
    pub merge_namespaces: Vec<String>,
    /// The number of exports that do not reach members until they are shared.
    pub held_exports: usize,
    /// What needs an operator's attention, each with a remedy.
    pub problems: Vec<String>,
    /// Warnings about the request; only set in responses to changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}

/// A member of the federation.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct FederationMemberInfo {
    /// Its name.
    pub cluster: String,
    /// Its cluster ID.
    pub cluster_id: u32,
    /// Its trust domain.
    pub trust_domain: String,
    /// Its region.
    pub region: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Whether it may invite, label, promote and remove members.
    pub admitter: bool,
    /// The member that admitted it. Null for the one that created the federation.
    pub admitted_by: Option<String>,
    /// When it was admitted, in Unix seconds.
    pub admitted_at: u64,
    /// The state of the link with it, or else `self`, `refused`, `refused-by-peer`, `key-changed`,
    /// `conflict` or `pending`.
    pub state: MaybeKnown<MemberState>,
    /// Whether the link is a pairwise one, which the federation never changes or removes.
    pub pairwise: bool,
    /// Transit clusters on the path to it.
    pub via: Vec<String>,
    /// Number of services imported from it.
    pub imports: usize,
}

impl FederationMemberInfo {
    /// Whether its link is not up, although no operator has refused or paused it.
    pub fn is_disconnected(&self) -> bool {
        !self.state.is_any_of(&[
            MemberState::Own,
            MemberState::Up,
            MemberState::Paused,
            MemberState::Refused,
            MemberState::RefusedByPeer,
        ])
    }
}

/// Summary of the cluster's membership in a federation.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FederationSummary {
    /// The federation's name.
    pub name: String,
    /// `member` or `removed`.
    pub state: MaybeKnown<MembershipState>,
    /// The number of members, including this cluster.
    pub members: usize,
    /// The number of other members whose link is up.
    pub connected: usize,
    /// Whether this cluster is an admitter.
    pub admitter: bool,
    /// This cluster's labels.
    pub labels: BTreeMap<String, String>,
}

impl FederationInfo {
    /// `None` if the cluster has never joined a federation, or has left it.
    pub fn summary(&self) -> Option<FederationSummary> {
        if self.state == MembershipState::Left {
            return None;
        }
        let own = self.members.iter().find(|member| member.state == MemberState::Own);
        Some(FederationSummary {
            name: self.name.clone()?,
            state: self.state.clone(),
            members: self.members.len(),
            connected: self.members.iter().filter(|member| member.state == MemberState::Up).count(),
            admitter: own.is_some_and(|own| own.admitter),
            labels: own.map(|own| own.labels.clone()).unwrap_or_default(),
        })
    }
}
