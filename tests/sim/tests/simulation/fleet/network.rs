//! Connections between linked clusters, partitions and restarts.

use super::site::Site;
use super::{FleetBug, SimulatedFleet};
use causeway_links::StatementGossip;
use causeway_model::federation::{MemberDecision, MemberId};
use causeway_wire::link::LinkMessage;
use std::collections::BTreeMap;

/// A cluster dials a random member while it has fewer connections.
const MIN_CONNECTIONS: usize = 3;

#[derive(Default)]
struct ConnectionEnd {
    gossip: StatementGossip,
    in_flight: Vec<LinkMessage>,
}

/// The ends of all connections, by their own site and their peer's.
#[derive(Default)]
pub(super) struct FleetNetwork(BTreeMap<(usize, usize), ConnectionEnd>);

fn is_reachable(a: &Site, b: &Site) -> bool {
    a.partition == b.partition && !a.is_destroyed && !b.is_destroyed
}

fn may_connect(a: &Site, b: &Site) -> bool {
    is_reachable(a, b) && a.is_linked_with(b) && b.is_linked_with(a)
}

impl FleetNetwork {
    pub(super) fn connect(&mut self, sites: &[Site], a: usize, b: usize) {
        if may_connect(&sites[a], &sites[b]) {
            self.0.entry((a, b)).or_default();
            self.0.entry((b, a)).or_default();
        }
    }

    pub(super) fn disconnect(&mut self, site: usize) {
        self.0.retain(|(a, b), _| *a != site && *b != site);
    }

    pub(super) fn peers(&self, site: usize) -> Vec<usize> {
        self.0.range((site, 0)..(site + 1, 0)).map(|((_, peer), _)| *peer).collect()
    }
}

pub(super) fn dial(SimulatedFleet { sites, network, rng, .. }: &mut SimulatedFleet) {
    for site in 0..sites.len() {
        if network.peers(site).len() < MIN_CONNECTIONS {
            network.connect(sites, site, rng.index(sites.len()));
        }
    }
}

pub(super) fn inject_fault(fleet: &mut SimulatedFleet) {
    let site = fleet.rng.index(fleet.sites.len());
    match fleet.rng.below(100) {
        0..4 => {
            let parts = 2 + fleet.rng.index(3);
            fleet.sites.iter_mut().for_each(|site| site.partition = fleet.rng.index(parts));
            fleet.count("partitions");
        }
        4..12 => fleet.sites.iter_mut().for_each(|site| site.partition = 0),
        12..25 => {
            fleet.sites[site].partition = usize::MAX - site;
            fleet.count("partitions");
        }
        25..50 if fleet.sites[site].is_member() => {
            if fleet.bug == Some(FleetBug::RestartLosesWrites) {
                fleet.sites[site].catalog = fleet.sites[site].first_catalog.clone();
            }
            fleet.sites[site].restart();
            fleet.network.disconnect(site);
            fleet.count("restarts");
        }
        _ => {}
    }
}

/// Delivers messages and sends new ones. Returns whether there were any.
pub(super) fn exchange(fleet: &mut SimulatedFleet, percent: u64) -> bool {
    let SimulatedFleet { sites, network: FleetNetwork(ends), rng, bug, .. } = fleet;
    let mut is_busy = false;
    for (own, peer) in Vec::from_iter(ends.keys().copied()) {
        let Some(end) = ends.get_mut(&(own, peer)) else { continue };
        if !may_connect(&sites[own], &sites[peer]) {
            for (from, to) in [(own, peer), (peer, own)] {
                ends.remove(&(from, to));
                send_final_message(sites, from, to);
            }
            is_busy = true;
        } else if rng.percent(percent) {
            let from = sites[peer].id;
            for message in std::mem::take(&mut end.in_flight) {
                end.gossip.handle_message(&message);
                receive(&mut sites[own], from, message, *bug);
                is_busy = true;
            }
        }
    }
    for (own, peer) in Vec::from_iter(ends.keys().copied()) {
        let gossip = &mut ends.get_mut(&(own, peer)).unwrap().gossip;
        let sent = Vec::from_iter(std::iter::from_fn(|| gossip.poll_message(sites[own].roster())));
        is_busy |= !sent.is_empty();
        ends.get_mut(&(peer, own)).unwrap().in_flight.extend(sent);
    }
    is_busy
}

fn receive(site: &mut Site, from: MemberId, message: LinkMessage, bug: Option<FleetBug>) {
    let LinkMessage::Statements(mut batch) = message else { return };
    site.delivered.extend(batch.statements.iter().map(|statement| statement.id));
    batch.statements.retain(|statement| match statement.content.decision() {
        Some(MemberDecision::Remove { .. }) => bug != Some(FleetBug::RemovalsIgnored),
        Some(MemberDecision::Relabel { .. }) => bug != Some(FleetBug::LabelsNotSent),
        _ => true,
    });
    site.record(from, &batch.statements);
}

fn send_final_message(sites: &mut [Site], from: usize, to: usize) {
    let Ok([from, to]) = sites.get_disjoint_mut([from, to]) else { return };
    if is_reachable(from, to)
        && to.is_linked_with(from)
        && let LinkMessage::Statements(batch) = StatementGossip::final_message(from.roster())
    {
        // The receiver may lack what these statements depend on.
        to.record(from.id, &batch.statements);
        let ids = batch.statements.iter().map(|statement| statement.id);
        let accepted = Vec::from_iter(ids.filter(|id| to.holds(*id)));
        to.delivered.extend(accepted);
    }
}
