//! Gathers what this gateway observes of each link, and locates the causes.

use super::findings::{CheckFindings, local, location, set_age};
use super::link_paths::{self, HEARD_WITHIN, HEAVY_LOSS_PERCENT, LinkObservation};
use super::{Reason, full_link};
use crate::path_choice;
use causeway_api::check::warning;
use causeway_api::{CheckResult, LinkState, LocationKind};
use causeway_forwarder::Forwarder;
use causeway_gateway_links as links;
use causeway_gateway_state::link_health::LinkDialFailure;
use causeway_gateway_state::restore::recent_restore;
use causeway_gateway_state::{ClusterReplica, GatewayState, LinkedCluster};
use causeway_links::path_health::{GatewayId, PairConnectivity};
use causeway_model::NodeId;
use causeway_paths::{PathChoiceReport, PathFault};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The parts of a [`LinkObservation`] that come from the control connections.
#[derive(Default)]
struct LinkControlView {
    sessions: usize,
    services: usize,
    pairs: Vec<PairConnectivity>,
    heartbeat_loss: BTreeMap<NodeId, u8>,
    sibling_connected: bool,
    dial_failure: Option<LinkDialFailure>,
}

impl LinkControlView {
    fn new(peer: &LinkedCluster, own: GatewayId, now: Instant) -> Self {
        let health = &peer.health;
        let mut all_pairs = health.pair_statuses(now).into_iter();
        Self {
            sessions: peer.sessions.values().filter(|count| **count > 0).count(),
            services: peer.imports.retained(None).count(),
            pairs: health.pairs(now).into_iter().filter_map(|(_, pair)| pair.verdict).collect(),
            heartbeat_loss: health.recurring_loss(now),
            sibling_connected: all_pairs
                .any(|(a, b, status)| a != own && b != own && status == PairConnectivity::Up),
            dial_failure: health.dial_failure().cloned(),
        }
    }
}

pub(super) fn check(state: &GatewayState, now: Instant, found: &mut CheckFindings) {
    let catalog = state.replica.catalog();
    let paths = state.forwarder.paths();
    let own = GatewayId { cluster: state.replica.node.cluster().id, node: state.replica.node.id() };
    let reached_by = state.forwarder.sibling_reachability();
    let is_alive = |node: &NodeId| state.siblings.read().dead_for(now, *node).is_none();
    // The check of the federation reports a refusal, which is no fault of the network.
    for link in catalog.links().filter(|link| !catalog.is_refused_by(link)) {
        let cluster = link.peer.id;
        let (link_state, stale_for) = links::link_state(state, link);
        let control = state.links.with_peer(cluster, |peer| LinkControlView::new(peer, own, now));
        let control = control.unwrap_or_default();
        let mut of_link: Vec<_> =
            paths.iter().filter(|path| path.cluster == Some(cluster)).collect();
        let is_load_balanced = link_state == LinkState::Up && state.replica.is_load_balanced();
        // a load balancer decides which gateways of a peer behind NAT this one reaches
        of_link.retain(|path| {
            !is_load_balanced
                || path.drops_large_packets
                || path.ports_alive + path.ports_draining > 0
        });
        let is_tcp_optional = state.forwarder.has_only_optional_tunnels(cluster);
        let choice = state.forwarder.path_choice(cluster);
        let observed = LinkObservation {
            cluster: &link.peer.name,
            federation: catalog.federation().filter(|_| link.federated),
            is_restored: recent_restore(&catalog).is_some(),
            state: link_state,
            stale_for,
            policy: link.stale,
            services: control.services,
            paused: (link.paused, link.peer_paused),
            paths: &of_link,
            is_load_balanced,
            is_tcp_optional,
            is_degraded: choice.fault.is_some(),
            sessions: control.sessions,
            pairs: &control.pairs,
            via: &links::via(state, cluster),
            heard: &state.forwarder.heard_from(cluster, HEARD_WITHIN),
            lossy: &lossy_gateways(&choice, control.heartbeat_loss),
            sibling_reaches: reached_by.get(&cluster).is_some_and(|by| by.iter().any(is_alive)),
            sibling_connected: control.sibling_connected,
            dial_failure: control.dial_failure.as_ref(),
        };
        add_causes(&state.replica, &observed, found);
        add_path_fault(&state.replica, &state.forwarder, &observed, &choice, found);
        full_link::check(state, &link.peer, &choice, found);
        if let Some(check) = choice.direct_lost_for.and_then(|time| lost_direct(&observed, time)) {
            let at = local(&state.replica, LocationKind::Link, observed.cluster);
            set_age(found.add(Reason::DirectPathDown, &at, check), choice.direct_lost_for);
        }
    }
}

/// Heartbeats stand in where path selection measures nothing: older gateways, and transit.
fn lossy_gateways(
    choice: &PathChoiceReport,
    mut heartbeat_loss: BTreeMap<NodeId, u8>,
) -> Vec<(NodeId, u8)> {
    heartbeat_loss.retain(|node, _| !choice.probe_loss.contains_key(node));
    let all = choice.probe_loss.clone().into_iter().chain(heartbeat_loss);
    all.filter(|(_, percent)| *percent >= HEAVY_LOSS_PERCENT).collect()
}

/// Reports transit that replaces a direct path. After a day, that counts as intended.
fn lost_direct(observed: &LinkObservation<'_>, time: Duration) -> Option<CheckResult> {
    let cluster = observed.cluster;
    let via = observed.via.join(", ");
    let is_explained = observed.paths.iter().any(|path| path.drops_large_packets);
    (!via.is_empty() && !is_explained && time < Duration::from_secs(86_400)).then(|| {
        let cause = format!("the gateways of {cluster} no longer respond directly over UDP or TCP");
        let fix = "check the line, routes and firewalls between the two clusters";
        warning(format!("direct path to {cluster}"), format!("traffic goes via {via}"), cause, fix)
    })
}

fn add_path_fault(
    replica: &ClusterReplica,
    forwarder: &Forwarder,
    observed: &LinkObservation<'_>,
    choice: &PathChoiceReport,
    found: &mut CheckFindings,
) {
    if !choice.is_fault_confirmed {
        return;
    }
    let Some((fault, age)) = choice.fault else { return };
    let cluster = observed.cluster;
    let (reason, advice) = match fault {
        PathFault::Loss(_) => {
            (Reason::PacketLoss, "`mtr --udp` between the gateways finds the hop")
        }
        PathFault::Delay(_) => (Reason::SlowPath, "look for a changed route or a saturated line"),
        // heavy loss lowers the rate too, and only a path without traffic tells them apart
        PathFault::Throttled(_) if choice.chosen().is_none() && !observed.lossy.is_empty() => {
            return;
        }
        PathFault::Throttled(_) => {
            (Reason::ThrottledPath, "look for a rate limit on UDP, or other traffic on the line")
        }
    };
    let fix = format!("{advice}; `causeway link show {cluster}` lists the paths");
    let check = warning(
        format!("paths to {cluster}"),
        "degraded",
        path_choice::explain(replica, forwarder, choice),
        fix,
    );
    set_age(found.add(reason, &local(replica, LocationKind::Link, cluster), check), Some(age));
}

fn add_causes(replica: &ClusterReplica, observed: &LinkObservation<'_>, found: &mut CheckFindings) {
    let (reason, check) = link_paths::link(observed, replica.node.cluster().id);
    let of_link = local(replica, LocationKind::Link, observed.cluster);
    let at = match (reason, observed.dead_path()) {
        (Reason::DeadGateway, Some(path)) => {
            location(LocationKind::Gateway, path.node, observed.cluster)
        }
        (Reason::CutOffGateway, _) => local(replica, LocationKind::Gateway, replica.node.id()),
        _ => of_link.clone(),
    };
    set_age(found.add(reason, &at, check), observed.stale_for);
    if reason != Reason::PacketLoss
        && let Some(check) = link_paths::heavy_loss(observed)
    {
        let name = format!("loss on {}", check.name);
        found.add(Reason::PacketLoss, &of_link, CheckResult { name, ..check });
    }
    // The link still delivers updates to the siblings of a gateway that is cut off.
    if reason != Reason::CutOffGateway
        && let Some(check) = link_paths::stale_imports(observed)
    {
        set_age(found.add(Reason::StaleImport, &of_link, check), observed.stale_for);
    }
}
