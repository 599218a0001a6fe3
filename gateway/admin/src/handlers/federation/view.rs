//! Converts the roster and the state of its links to API types.

use crate::handlers::links::merge_rule_to_api;
use crate::health_checks::federation::problems;
use causeway_api::{FederationInfo, FederationMemberInfo, MemberState, MembershipState};
use causeway_catalog::{Catalog, FederationMember, MemberDeparture, MemberStanding};
use causeway_gateway_links as linking;
use causeway_gateway_state::GatewayState;

pub(crate) fn describe(state: &GatewayState) -> FederationInfo {
    let catalog = state.replica.catalog();
    let last = catalog.last_federation().and_then(|last| Some((last, last.own_member()?)));
    let Some((federation, own)) = last else {
        return FederationInfo { state: MembershipState::None.into(), ..FederationInfo::default() };
    };
    let membership = match own.departure {
        None => MembershipState::Member,
        Some(MemberDeparture::Left) => MembershipState::Left,
        Some(_) => MembershipState::Removed,
    };
    let mut members: Vec<_> = if own.is_current() {
        federation.roster.members().map(|member| member_to_api(state, &catalog, member)).collect()
    } else {
        Vec::new()
    };
    members.sort_by(|a, b| a.cluster.cmp(&b.cluster));
    FederationInfo {
        name: Some(federation.roster.name().to_string()),
        state: membership.into(),
        members,
        refused: federation.refused.iter().map(ToString::to_string).collect(),
        merge_namespaces: merge_rule_to_api(&federation.merge_namespaces),
        held_exports: catalog.held_exports().count(),
        problems: problems(&catalog)
            .iter()
            .map(|problem| format!("{}: {}", problem.cause, problem.fix))
            .collect(),
        warnings: Vec::new(),
    }
}

fn member_to_api(
    state: &GatewayState,
    catalog: &Catalog,
    member: &FederationMember,
) -> FederationMemberInfo {
    let cluster = &member.cluster;
    let link = catalog.link(&cluster.name).filter(|link| link.peer.id == cluster.id);
    let member_state = match catalog.member_standing(member) {
        MemberStanding::Linked | MemberStanding::Pairwise => {
            link.map_or(MemberState::Pending, |link| linking::link_state(state, link).0.into())
        }
        MemberStanding::Own => MemberState::Own,
        MemberStanding::Refused => MemberState::Refused,
        MemberStanding::RefusedByPeer => MemberState::RefusedByPeer,
        MemberStanding::KeyChanged => MemberState::KeyChanged,
        MemberStanding::Conflict(_) => MemberState::Conflict,
        MemberStanding::Pending | MemberStanding::Departed => MemberState::Pending,
    };
    let offering = link.filter(|link| !catalog.is_refused_by(link));
    let imports =
        offering.and_then(|_| state.links.with_peer(cluster.id, |peer| peer.imports.len()));
    FederationMemberInfo {
        cluster: cluster.name.to_string(),
        cluster_id: cluster.id.get(),
        trust_domain: cluster.trust_domain.to_string(),
        region: cluster.locality.region.clone(),
        labels: member.labels.as_map().clone(),
        admitter: member.is_admitter(),
        admitted_by: member.admitted_by.as_ref().map(ToString::to_string),
        admitted_at: member.admitted_at,
        state: member_state.into(),
        pairwise: link.is_some_and(|link| !link.federated),
        via: link.map(|_| linking::via(state, cluster.id)).unwrap_or_default(),
        imports: imports.unwrap_or_default(),
    }
}
