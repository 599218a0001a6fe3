//! Compares the catalogs with the oracle. Each error starts with the name of its invariant.

use super::history::{ExpectedMember, FleetHistory, OperatorAct};
use super::site::{OLD_SERVICE, PROD_SERVICE, Site, site_of};
use super::{SimulatedFleet, WITNESS};
use crate::world::facts;
use causeway_model::federation::MemberId;
use std::collections::BTreeSet;

pub(super) type Verdict = Result<(), String>;

macro_rules! require {
    ($condition:expr, $($message:tt)*) => {
        let holds: bool = $condition;
        if !holds {
            return Err(format!($($message)*));
        }
    };
}

/// What holds in every cluster at all times.
pub(super) fn check_safety(site: &mut Site, history: &FleetHistory) -> Verdict {
    let Some(federation) = site.catalog.last_federation() else { return Ok(()) };
    let own = &site.facts.name;
    require!(!history.forged.iter().any(|id| site.holds(*id)), "authority: {own} took a forgery");
    for member in federation.roster.all_members() {
        let id = member.id;
        let name = &member.cluster.name;
        if !member.is_current() {
            site.ended.insert(id);
            continue;
        }
        require!(!site.ended.contains(&id), "removal: {name} has returned in {own}");
        let mut ends = history.about(id).filter(|act| act.ends_membership() && !act.is_contested);
        require!(!ends.any(|act| site.delivered.contains(&act.id)), "removal: {own} keeps {name}");
        let is_given = history.about(id).any(|act| act.labels() == Some(&member.labels));
        require!(is_given, "authority: no admitter gave {name} the labels it has in {own}");
        let is_entitled = !member.is_admitter() || history.was_promoted(id);
        require!(is_entitled, "authority: {name} is an admitter in {own}");
    }
    check_links(site)
}

fn check_links(site: &Site) -> Verdict {
    let own = &site.facts.name;
    let catalog = &site.catalog;
    let [old, prod] = [OLD_SERVICE, PROD_SERVICE].map(|n| catalog.export_of(&facts::service(n)));
    for link in catalog.links() {
        let id = link.member.unwrap();
        let name = &link.peer.name;
        let has_ended = site.ended.contains(&id) || site.ended.contains(&site.id);
        require!(!has_ended, "removal: {own} is still linked with {name}");
        require!(!site.refused.contains(&site_of(id)), "refusal: {own} is linked with {name}");
        let is_own = link.roots.iter().all(|root| root.starts_with(&id.key))
            && *name == facts::name(site_of(id));
        require!(is_own, "trust: {own} has another cluster's root for {name}");
        let is_shared = catalog.is_exported_over(old.unwrap(), link);
        require!(is_shared == site.has_consented, "consent: {own} to {name}: {is_shared}");
        let is_prod = site.roster().member(&id).unwrap().labels.get("env") == Some("prod");
        let is_selected = catalog.is_exported_over(prod.unwrap(), link);
        require!(is_selected == is_prod, "selector: {own} to {name}: {is_selected}");
    }
    Ok(())
}

/// What holds once the partitions have ended.
pub(super) fn check_convergence(fleet: &mut SimulatedFleet) -> Verdict {
    contest_lost_acts(fleet);
    let SimulatedFleet { sites, history, counts, .. } = fleet;
    let expected = Vec::from_iter(history.memberships().map(|id| (id, history.expected(id))));
    let sites_that = |is: fn(&ExpectedMember<'_>) -> bool| -> BTreeSet<usize> {
        expected.iter().filter(|(_, state)| is(state)).map(|(id, _)| site_of(*id)).collect()
    };
    // A contested earlier membership may still occupy a cluster's name.
    let contested = sites_that(|state| matches!(state, ExpectedMember::Contested));
    let mut current = sites_that(|state| matches!(state, ExpectedMember::Current { .. }));
    current.retain(|site| !contested.contains(site) && !sites[*site].is_destroyed);
    for site in current.iter().map(|site| &sites[*site]) {
        for (id, state) in &expected {
            let own = site.index;
            let other = site_of(*id);
            require!(
                is_as_expected(site, &sites[WITNESS], *id, state),
                "convergence: c{own} should see c{other} as {state:?}, but has {:?}",
                site.roster().member(id)
            );
        }
        for peer in current.difference(&site.refused).filter(|peer| **peer != site.index) {
            let link = site.catalog.link(&sites[*peer].facts.name);
            let is_current = link.is_some_and(|link| link.roots == [sites[*peer].root()]);
            require!(is_current, "convergence: c{} lacks the root of c{peer}", site.index);
        }
    }
    let annulled = sites_that(|state| matches!(state, ExpectedMember::Annulled));
    let split = history.memberships().filter(|id| {
        let has =
            |site: usize| sites[site].roster().member(id).is_some_and(|member| member.is_current());
        current.iter().any(|site| has(*site) != has(WITNESS))
    });
    let totals = [
        ("contested members that only some clusters have", split.count()),
        ("members in agreement", current.len()),
        ("contested members", contested.len()),
        ("annulled members", annulled.len()),
    ];
    counts.extend(totals.into_iter().filter(|(_, count)| *count > 0));
    Ok(())
}

fn is_as_expected(site: &Site, witness: &Site, id: MemberId, state: &ExpectedMember<'_>) -> bool {
    let member = site.roster().member(&id).filter(|member| member.is_current());
    match state {
        ExpectedMember::Contested => true,
        ExpectedMember::Ended | ExpectedMember::Annulled => member.is_none(),
        ExpectedMember::Current { labels, is_admitter } => member.is_some_and(|member| {
            let is_agreed =
                witness.roster().member(&id).is_some_and(|seen| seen.labels == member.labels);
            labels.as_ref().is_none_or(|labels| is_agreed && labels.contains(&&member.labels))
                && is_admitter.is_none_or(|expected| member.is_admitter() == expected)
        }),
    }
}

/// A cluster that is gone may not have passed on its last acts. The witness, which connects all
/// others, does not pass on acts about a member whose contested admission it has annulled.
fn contest_lost_acts(SimulatedFleet { sites, history, .. }: &mut SimulatedFleet) {
    let gone = BTreeSet::from_iter(history.memberships().filter(|id| {
        sites[site_of(*id)].is_destroyed || history.about(*id).any(OperatorAct::ends_membership)
    }));
    let witness = &sites[WITNESS];
    let annulled = BTreeSet::from_iter(history.memberships().filter(|id| {
        history
            .about(*id)
            .take(1)
            .any(|admission| admission.is_contested && !witness.holds(admission.id))
    }));
    for act in &mut history.acts {
        act.is_contested |= annulled.contains(&act.subject)
            || gone.contains(&act.author) && !witness.delivered.contains(&act.id);
    }
    history.propagate_contests();
}
