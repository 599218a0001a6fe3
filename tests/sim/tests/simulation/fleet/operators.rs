//! What operators do, each based on what their own cluster knows.

use super::history::ActKind;
use super::site::{OLD_SERVICE, PROD_SERVICE, Site, site_of};
use super::{FOUNDER, FleetBug, SimulatedFleet, WITNESS};
use crate::rng::Rng;
use crate::world::facts;
use causeway_catalog::{
    EnterFederation, ExportTo, RefuseMember, RosterChange, ShareExports, Unexport,
};
use causeway_model::ClusterLabels;
use causeway_model::federation::{
    MemberId, SignedStatement, Statement, StatementBody, StatementId,
};
use causeway_wire::federation::statement_id;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) fn sign(content: Statement) -> Arc<SignedStatement> {
    let id = statement_id(&content).unwrap();
    Arc::new(SignedStatement { id, signature: [[0; 32]; 2], content })
}

/// Labels that identify the act that sets them.
pub(super) fn new_labels(rng: &mut Rng) -> ClusterLabels {
    format!("env={},serial={}", ["prod", "dev"][rng.index(2)], rng.next()).parse().unwrap()
}

pub(super) fn pick_site(fleet: &mut SimulatedFleet, is: impl Fn(&Site) -> bool) -> Option<usize> {
    let sites = fleet.sites.iter().filter(|site| is(site));
    fleet.rng.pick(&Vec::from_iter(sites.map(|site| site.index)))
}

pub(super) fn found(fleet: &mut SimulatedFleet) {
    let signer = fleet.sites[FOUNDER].id;
    let labels = new_labels(&mut fleet.rng);
    let name = "fleet".parse().unwrap();
    let cluster = facts::cluster(FOUNDER);
    let body = StatementBody::Found { name, cluster, labels: labels.clone() };
    let founding =
        sign(Statement { federation: StatementId::default(), signer, nonce: 0, at: 1, body });
    for kind in [ActKind::Admit(labels), ActKind::Promote] {
        fleet.history.add(founding.id, signer, signer, kind, |_| true);
    }
    enter(fleet, FOUNDER, signer, &[founding]);
    publish_profile(&mut fleet.sites[FOUNDER]);
    join(fleet, WITNESS);
}

/// Joins through any admitter that does not have the cluster as a member.
pub(super) fn join(fleet: &mut SimulatedFleet, joiner: usize) -> Option<()> {
    let name = facts::name(joiner);
    let admitter = pick_site(fleet, |site| {
        site.is_admitter()
            && !site.refused.contains(&joiner)
            && site.roster().named(&name).count() == 0
    })?;
    fleet.network.disconnect(joiner);
    fleet.sites[joiner].partition = fleet.sites[admitter].partition;
    fleet.sites[joiner].id.incarnation += 1;
    let id = fleet.sites[joiner].id;
    let labels = new_labels(&mut fleet.rng);
    decide(fleet, admitter, id, ActKind::Admit(labels));
    let profile = StatementBody::Profile(fleet.sites[joiner].profile());
    let profile = sign(fleet.sites[admitter].roster().draft(id, 1, profile));
    fleet.sites[admitter].record(id, &[profile]);
    if joiner != WITNESS && (joiner < 5 || fleet.rng.percent(4)) {
        decide(fleet, admitter, id, ActKind::Promote);
    }
    let log = Vec::from_iter(fleet.sites[admitter].roster().log().iter().cloned());
    enter(fleet, joiner, fleet.sites[admitter].id, &log);
    fleet.network.connect(&fleet.sites, joiner, admitter);
    fleet.count(if id.incarnation > 1 { "rejoins" } else { "joins" });
    Some(())
}

fn enter(fleet: &mut SimulatedFleet, site: usize, from: MemberId, log: &[Arc<SignedStatement>]) {
    let site = &mut fleet.sites[site];
    site.export(PROD_SERVICE, ExportTo::All);
    site.apply(EnterFederation {
        own: site.id,
        founding: log[0].clone(),
        refused: BTreeSet::new(),
    });
    site.record(from, log);
    site.export(PROD_SERVICE, ExportTo::new(BTreeSet::new(), "env=prod".parse().ok()));
    site.delivered = log.iter().map(|statement| statement.id).collect();
    site.ended.clear();
    site.has_consented = fleet.rng.percent(50);
    if site.has_consented || fleet.bug == Some(FleetBug::JoiningShares) {
        site.apply(ShareExports { services: None });
    }
    if fleet.bug.is_some() {
        site.first_catalog = site.catalog.clone();
    }
}

fn publish_profile(site: &mut Site) {
    let profile = site.roster().draft(site.id, 1, StatementBody::Profile(site.profile()));
    site.record(site.id, &[sign(profile)]);
}

fn decide(fleet: &mut SimulatedFleet, author: usize, subject: MemberId, kind: ActKind) {
    let site = &mut fleet.sites[author];
    let draft = |change| site.roster().draft_change(site.id, 1, subject, change).unwrap();
    let statement = sign(match kind.clone() {
        ActKind::Admit(labels) => {
            let cluster = facts::cluster(site_of(subject));
            draft(RosterChange::Admit { cluster, labels, invite: [0; 8] })
        }
        ActKind::Relabel(labels) => draft(RosterChange::Relabel(labels)),
        ActKind::Promote => draft(RosterChange::Promote),
        ActKind::Demote => draft(RosterChange::Demote),
        ActKind::Remove => draft(RosterChange::Remove),
        ActKind::Leave => site.roster().draft_leave(site.id, 1),
    });
    fleet.history.add(statement.id, site.id, subject, kind, |id| site.holds(id));
    site.delivered.insert(statement.id);
    site.record(site.id, &[statement]);
}

pub(super) fn act(fleet: &mut SimulatedFleet) {
    _ = match fleet.rng.below(100) {
        0..25 => pick_site(fleet, |site| !site.is_member() && !site.is_destroyed)
            .and_then(|joiner| join(fleet, joiner)),
        25..50 => act_as_admitter(fleet),
        50..65 => act_as_member(fleet),
        _ => None,
    };
}

fn act_as_admitter(fleet: &mut SimulatedFleet) -> Option<()> {
    let author = pick_site(fleet, Site::is_admitter)?;
    let only_admitters = fleet.rng.percent(15);
    let subjects = fleet.sites[author].roster().members().filter(|member| {
        ![author, WITNESS].contains(&site_of(member.id))
            && (member.is_admitter() || !only_admitters)
    });
    let subject = fleet.rng.pick(&Vec::from_iter(subjects))?;
    let (kind, what) = match fleet.rng.below(10) {
        0..3 => (ActKind::Remove, "removals"),
        3..6 if subject.is_admitter() => (ActKind::Demote, "demotions"),
        3..6 => (ActKind::Promote, "promotions"),
        _ => (ActKind::Relabel(new_labels(&mut fleet.rng)), "relabelings"),
    };
    let subject = subject.id;
    decide(fleet, author, subject, kind);
    fleet.count(what);
    Some(())
}

fn act_as_member(fleet: &mut SimulatedFleet) -> Option<()> {
    let own = pick_site(fleet, |site| site.is_member() && site.index != WITNESS)?;
    let other = pick_site(fleet, |site| ![own, WITNESS].contains(&site.index))?;
    let site = &mut fleet.sites[own];
    match fleet.rng.below(10) {
        0 => {
            let id = site.id;
            decide(fleet, own, id, ActKind::Leave);
            fleet.count("departures");
        }
        1..4 => {
            let accepted = site.refused.pop_first();
            let cluster = facts::name(accepted.unwrap_or(other));
            let refused = accepted.is_none();
            site.refused.extend(refused.then_some(other));
            site.apply(RefuseMember { cluster, refused });
            publish_profile(site);
            fleet.count("refusals");
        }
        4..7 => {
            site.apply(Unexport { service: facts::service(OLD_SERVICE), from: None });
            site.export(OLD_SERVICE, ExportTo::All);
        }
        _ => {
            site.root_generation += 1;
            publish_profile(site);
            fleet.count("new roots");
        }
    }
    Some(())
}
