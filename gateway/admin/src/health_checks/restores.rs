//! Reports what a restore may have undone.

use super::findings::{CheckFindings, cluster_wide, set_age};
use super::{MAX_LISTED, Reason};
use causeway_api::LocationKind;
use causeway_api::check::warning;
use causeway_api::text::{format_rough_duration, join_limited};
use causeway_catalog::{Catalog, MemberStanding};
use causeway_gateway_state::GatewayState;
use causeway_gateway_state::restore::{ValidCredentials, recent_restore};
use causeway_model::{Revocation, RevokedSubject, TrustDomain};
use causeway_runtime::clock::unix_now;
use causeway_wire::link::PreRestoreDenials;
use std::collections::BTreeSet;

/// Maximum number of commands in one remedy.
const MAX_COMMANDS: usize = 20;

/// Nobody else knows whether a credential or token was revoked after the backup.
pub(super) fn check_restore(state: &GatewayState, found: &mut CheckFindings) {
    let catalog = state.replica.catalog();
    let Some((restore, age)) = recent_restore(&catalog) else { return };
    let ValidCredentials { credentials, tokens } =
        ValidCredentials::of(&catalog, restore.at, unix_now());
    let list = |names: Vec<String>| match names.is_empty() {
        true => "none".to_owned(),
        false => join_limited(names, MAX_LISTED, ", "),
    };
    let seen = format!("{} ago, to {}", format_rough_duration(age), restore.subject);
    let why = format!(
        "later changes are lost, and what was revoked or denied since works again; personal \
         credentials from before: {}; join tokens: {}",
        list(credentials),
        list(tokens)
    );
    let fix = "apply your documents again, and review `causeway credential list`, `causeway token \
        list`, `causeway revocations`, `causeway link list` and `causeway federation list`; this \
        warning ends after a day";
    let at = cluster_wide(&state.replica, LocationKind::Registry);
    set_age(
        found.add(Reason::RestoredRegistry, &at, warning("restore", seen, why, fix)),
        Some(age),
    );
}

/// Linked clusters tell the first restored gateway what they knew. That is only reported, because a
/// peer must not be able to revoke anything here.
pub(super) fn check_denials(state: &GatewayState, found: &mut CheckFindings) {
    let catalog = state.replica.catalog();
    if recent_restore(&catalog).is_none() {
        return;
    }
    let own = &state.replica.node.cluster().trust_domain;
    let mut witnesses = Vec::new();
    let mut commands = BTreeSet::new();
    for (peer, denials) in state.links.pre_restore_denials() {
        let lost = repairs(&catalog, own, &denials);
        if !lost.is_empty() {
            witnesses.push(peer.to_string());
            commands.extend(lost);
        }
    }
    if commands.is_empty() {
        return;
    }
    let seen =
        format!("{}, according to {}", commands.len(), join_limited(witnesses, MAX_LISTED, ", "));
    let why = "the restored backup lacks revocations or refusals that this cluster made later";
    let fix = format!("if you confirm them, run {}", join_limited(commands, MAX_COMMANDS, ", "));
    let at = cluster_wide(&state.replica, LocationKind::Registry);
    found.add(Reason::LostDenial, &at, warning("lost denials", seen, why, fix));
}

/// The commands that make the `former` denials again, as far as `catalog` lacks them.
fn repairs(catalog: &Catalog, own: &TrustDomain, former: &PreRestoreDenials) -> Vec<String> {
    let is_in_effect = |former: &Revocation| {
        let mut all = catalog.revoked().map(|record| &record.revocation);
        all.any(|one| one.subject == former.subject && one.issued_before >= former.issued_before)
    };
    let mut commands = Vec::new();
    for revocation in former.revoked.iter().filter(|one| !is_in_effect(one)) {
        match &revocation.subject {
            RevokedSubject::Identity(id) if id.trust_domain() != own => {}
            RevokedSubject::Identity(id) => commands.push(format!("`causeway revoke {id}`")),
            key @ RevokedSubject::Key(_) => commands.push(format!("`causeway revoke --key {key}`")),
        }
    }
    let members = catalog.federation().into_iter().flat_map(|one| one.roster.members());
    for member in members.filter(|member| former.refused.contains(&member.cluster.id)) {
        if catalog.member_standing(member) == MemberStanding::Linked {
            commands.push(format!("`causeway federation refuse {}`", member.cluster.name));
        }
    }
    commands
}
