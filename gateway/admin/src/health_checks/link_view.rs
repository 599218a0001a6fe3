//! Gathers what this gateway observes of each link, and locates the causes.

use super::Reason;
use super::findings::{CheckFindings, local, location, set_age};
use super::link_paths::{self, HEARD_WITHIN, HEAVY_LOSS_PERCENT, LinkObservation};
use causeway_federation::path_health::{GatewayId, PairConnectivity};
use causeway_gateway_links as links;
use causeway_gateway_state::link_health::LinkDialFailure;
use causeway_gateway_state::{GatewayState, LinkedCluster};
use causeway_model::NodeId;
use std::time::Instant;

/// The parts of a [`LinkObservation`] that come from the control connections.
#[derive(Default)]
struct LinkControlView {
    sessions: usize,
    services: usize,
    pairs: Vec<PairConnectivity>,
    lossy: Vec<(NodeId, u8)>,
    sibling_connected: bool,
    dial_failure: Option<LinkDialFailure>,
}

impl LinkControlView {
    fn new(peer: &LinkedCluster, own: GatewayId, now: Instant) -> Self {
        let health = &peer.health;
        let loss = health.recurring_loss(now).into_iter();
        let mut all_pairs = health.pair_statuses(now).into_iter();
        Self {
            sessions: peer.sessions.values().filter(|count| **count > 0).count(),
            services: peer.imports.retained(None).count(),
            pairs: health.pairs(now).into_iter().filter_map(|(_, pair)| pair.verdict).collect(),
            lossy: loss.filter(|(_, percent)| *percent >= HEAVY_LOSS_PERCENT).collect(),
            sibling_connected: all_pairs
                .any(|(a, b, status)| a != own && b != own && status == PairConnectivity::Up),
            dial_failure: health.dial_failure().cloned(),
        }
    }
}

pub(super) fn check(state: &GatewayState, now: Instant, found: &mut CheckFindings) {
    let (catalog, paths) = (state.catalog(), state.forwarder.paths());
    let own = GatewayId { cluster: state.node.cluster().id, node: state.node.id() };
    let reached_by = state.forwarder.sibling_reachability();
    let is_alive = |node: &NodeId| state.soft().siblings.dead_for(now, *node).is_none();
    for link in catalog.links() {
        let (cluster, (link_state, stale_for)) = (link.peer.id, links::link_state(state, link));
        let control = state.with_peer(cluster, |peer| LinkControlView::new(peer, own, now));
        let control = control.unwrap_or_default();
        let of_link: Vec<_> = paths.iter().filter(|path| path.cluster == Some(cluster)).collect();
        let observed = LinkObservation {
            cluster: &link.peer.name,
            state: link_state,
            stale_for,
            policy: link.stale,
            services: control.services,
            paused: (link.paused, link.peer_paused),
            paths: &of_link,
            sessions: control.sessions,
            pairs: &control.pairs,
            via: &links::via(state, cluster),
            heard: &state.forwarder.heard_from(cluster, HEARD_WITHIN),
            lossy: &control.lossy,
            sibling_reaches: reached_by.get(&cluster).is_some_and(|by| by.iter().any(is_alive)),
            sibling_connected: control.sibling_connected,
            dial_failure: control.dial_failure.as_ref(),
        };
        add_causes(state, &observed, found);
    }
}

fn add_causes(state: &GatewayState, observed: &LinkObservation<'_>, found: &mut CheckFindings) {
    let (reason, check) = link_paths::link(observed, state.node.cluster().id);
    let of_link = local(state, "link", observed.cluster);
    let at = match (reason, observed.dead_path()) {
        (Reason::DeadGateway, Some(path)) => location("gateway", path.node, observed.cluster),
        (Reason::CutOffGateway, _) => local(state, "gateway", state.node.id()),
        _ => of_link.clone(),
    };
    set_age(found.add(reason, &at, check), observed.stale_for);
    if reason != Reason::PacketLoss
        && let Some(check) = link_paths::heavy_loss(observed)
    {
        let name = format!("loss on {}", check.name);
        found.add(Reason::PacketLoss, &of_link, causeway_api::CheckResult { name, ..check });
    }
    // The link still delivers updates to the siblings of a gateway that is cut off.
    if reason != Reason::CutOffGateway
        && let Some(check) = link_paths::stale_imports(observed)
    {
        set_age(found.add(Reason::StaleImport, &of_link, check), observed.stale_for);
    }
}
