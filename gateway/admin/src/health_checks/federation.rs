//! Finds what keeps a federation from working, other than faults of its links.

use super::Reason;
use super::findings::{CheckFindings, location};
use causeway_api::LocationKind;
use causeway_api::check::{ok, warning};
use causeway_api::text::pluralize;
use causeway_catalog::{
    Catalog, CommandName, FederationMember, FederationRecord, MemberDeparture, MemberStanding,
};
use causeway_gateway_state::GatewayState;
use causeway_model::ClusterName;
use causeway_runtime::clock::unix_now;

/// How long the cluster's own removal is a cause, in seconds. After that, it counts as intended.
const REMOVAL_REPORT_SECS: u64 = 86_400;
/// How long the addresses of a new member may take to arrive, in seconds.
const PROFILE_WAIT_SECS: u64 = 60;

/// Something about a member that needs an operator.
pub(crate) struct MembershipProblem {
    reason: Reason,
    cluster: ClusterName,
    pub(crate) cause: String,
    pub(crate) fix: String,
}

impl MembershipProblem {
    fn new(reason: Reason, of: &FederationMember, cause: String, fix: impl Into<String>) -> Self {
        Self { reason, cluster: of.cluster.name.clone(), cause, fix: fix.into() }
    }
}

pub(super) fn check(catalog: &Catalog, found: &mut CheckFindings) {
    let Some(federation) = catalog.last_federation() else { return };
    if !federation.is_member() && !has_recent_withdrawal(catalog) {
        return;
    }
    let name = format!("federation {}", federation.roster.name());
    let seen = pluralize(federation.roster.members().count(), "member");
    let problems = problems(catalog);
    if problems.is_empty() && federation.is_member() {
        found.checks.push(ok(&name, &seen));
    }
    for MembershipProblem { reason, cluster, cause, fix } in problems {
        let at = location(LocationKind::Cluster, &cluster, &cluster);
        found.add(reason, &at, warning(&name, &seen, cause, fix));
    }
}

/// Reports the takeovers that this gateway has received, and that this cluster ignores.
pub(super) fn check_takeovers(state: &GatewayState, found: &mut CheckFindings) {
    let catalog = state.replica.catalog();
    let Some(FederationRecord { roster, .. }) = catalog.federation() else { return };
    let signers = state.links.unconfirmed_takeovers.lock().clone();
    let members = signers.iter().filter_map(|id| roster.member(id));
    for member in members.filter(|member| member.is_current() && !member.is_admitter()) {
        let name = &member.cluster.name;
        let why = format!(
            "{name} has made itself an admitter. This cluster has not confirmed that, or has lost \
             the confirmation in a restore, so it stays linked with members that {name} has removed"
        );
        let fix = format!(
            "ask its operators why; if you confirm it, run `causeway federation promote {name} \
             --takeover`"
        );
        let check = warning(format!("takeover by {name}"), "not confirmed", why, fix);
        found.add(Reason::UnconfirmedTakeover, &location(LocationKind::Cluster, name, name), check);
    }
}

/// A former member records no more statements, so the last of these ended its membership.
fn has_recent_withdrawal(catalog: &Catalog) -> bool {
    let since = unix_now().saturating_sub(REMOVAL_REPORT_SECS);
    catalog.audit().any(|entry| {
        entry.at > since
            && matches!(
                CommandName::from_text(&entry.command),
                Some(
                    CommandName::RemoveMember
                        | CommandName::DemoteMember
                        | CommandName::LeaveFederation
                )
            )
    })
}

pub(crate) fn problems(catalog: &Catalog) -> Vec<MembershipProblem> {
    let Some(federation) = catalog.last_federation() else { return Vec::new() };
    let Some(own) = federation.own_member() else { return Vec::new() };
    if !own.is_current() {
        let fix = "to return, run `causeway federation join` with a new invitation";
        let problem =
            |cause| MembershipProblem::new(Reason::RemovedFromFederation, own, cause, fix);
        return removal(own).map(problem).into_iter().collect();
    }
    let mut problems = Vec::new();
    for member in federation.roster.all_members() {
        if member.is_current() {
            problems.extend(missing_link(catalog, member));
            problems.extend(dispute(member));
        } else {
            problems.extend(remaining_link(catalog, federation, member));
        }
    }
    if !federation.roster.members().any(FederationMember::is_admitter) {
        let cause = "no member is an admitter, so none can be added or removed".to_owned();
        let fix = "choose a member, and run `causeway federation promote CLUSTER --takeover` in \
            every member";
        problems.push(MembershipProblem::new(Reason::NoAdmitter, own, cause, fix));
    }
    problems.sort_by(|a, b| (&a.cluster, a.reason).cmp(&(&b.cluster, b.reason)));
    problems.dedup_by(|a, b| (&a.cluster, a.reason) == (&b.cluster, b.reason));
    problems
}

/// How a membership ended, unless the member left.
fn removal(member: &FederationMember) -> Option<String> {
    let name = &member.cluster.name;
    match member.departure.as_ref()? {
        MemberDeparture::Left => None,
        MemberDeparture::Removed(by) => Some(format!("{by} removed {name} from the federation")),
        MemberDeparture::Annulled => {
            Some(format!("{name} was admitted by a cluster that had lost the right to admit"))
        }
    }
}

fn missing_link(catalog: &Catalog, member: &FederationMember) -> Option<MembershipProblem> {
    let name = &member.cluster.name;
    let is_overdue = unix_now().saturating_sub(member.admitted_at) > PROFILE_WAIT_SECS;
    let (cause, fix) = match catalog.member_standing(member) {
        MemberStanding::RefusedByPeer => (
            format!("{name} does not accept this cluster"),
            format!(
                "`causeway federation list` in {name} shows why; if that is intended, run \
                 `causeway federation refuse {name}` here"
            ),
        ),
        MemberStanding::KeyChanged => (
            format!("{name} has the name or trust domain of an earlier member, but another key"),
            format!(
                "if its operator confirms that it was rebuilt, run `causeway federation accept \
                 {name}`"
            ),
        ),
        MemberStanding::Conflict(refusal) => (
            format!("member {name} cannot be linked ({refusal})"),
            format!("resolve the conflict, or run `causeway federation refuse {name}`"),
        ),
        MemberStanding::Pending if is_overdue => (
            format!("{name} was admitted, but its roots and addresses have not arrived"),
            format!(
                "run `causeway federation join` in {name} again, or `causeway federation remove \
                 {name}` in an admitter"
            ),
        ),
        _ => return None,
    };
    Some(MembershipProblem::new(Reason::UnlinkedMember, member, cause, fix))
}

fn dispute(member: &FederationMember) -> Option<MembershipProblem> {
    let name = &member.cluster.name;
    let by = member.disputed_by.as_ref()?;
    let cause = format!(
        "{by} removed or demoted {name} while losing the right to do so, which other members may \
         have accepted"
    );
    let fix = format!(
        "run `causeway federation remove {name}` in an admitter, and invite it again if it should \
         stay"
    );
    Some(MembershipProblem::new(Reason::DisputedMember, member, cause, fix))
}

fn remaining_link(
    catalog: &Catalog,
    federation: &FederationRecord,
    former: &FederationMember,
) -> Option<MembershipProblem> {
    let name = &former.cluster.name;
    let link = catalog.link(name).filter(|link| link.peer.id == former.cluster.id)?;
    if link.member.is_some() || federation.refused.contains(name) {
        return None;
    }
    let cause = format!("{}, but its pairwise link with this cluster remains", removal(former)?);
    let fix = format!(
        "run `causeway link remove {name}`, or `causeway federation refuse {name}` to keep the \
         link outside the federation"
    );
    Some(MembershipProblem::new(Reason::RemovedMemberLinked, former, cause, fix))
}

#[cfg(test)]
mod tests;
