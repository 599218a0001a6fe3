//! Drives the health monitor of each link, and passes it the reports of siblings.

use causeway_catalog::{Catalog, LinkRecord};
use causeway_forwarder::Forwarder;
use causeway_gateway_state::{ClusterReplica, GatewayState, LinkTable};
use causeway_links::path_health::{GatewayId, IDLE_HEARTBEAT_INTERVAL};
use causeway_model::{ClusterId, GatewayRole, NodeId};
use causeway_runtime::clock::unix_now_ms;
use causeway_wire::link::PairReports;
use std::time::{Duration, Instant};

/// How often obsolete pairs are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Whether the registry lists `gateway` with role gateway in this cluster or in the peer of `link`.
pub(crate) fn is_link_gateway(
    catalog: &Catalog,
    own: ClusterId,
    link: &LinkRecord,
    gateway: GatewayId,
) -> bool {
    let facts = if gateway.cluster == own {
        catalog.gateway(gateway.node)
    } else if gateway.cluster == link.peer.id {
        link.gateways.get(&gateway.node)
    } else {
        None
    };
    facts.is_some_and(|facts| facts.role == GatewayRole::Gateway)
}

/// Handles pair reports from sibling `node`, whose certificate has `role`. Ignores forwarders and
/// unknown gateways.
pub fn handle_sibling_reports(
    replica: &ClusterReplica,
    links: &LinkTable,
    node: NodeId,
    role: GatewayRole,
    reports: &PairReports,
) {
    let catalog = replica.catalog();
    let own = replica.node.cluster().id;
    let known = catalog.gateway(node).map(|known| known.role);
    if role != GatewayRole::Gateway || known != Some(GatewayRole::Gateway) {
        tracing::debug!(
            gateway = %node, %role, reason = "wrong-role",
            "ignored link reports from a node that holds no links"
        );
        return;
    }
    // Each message covers one link.
    let other = |report: &causeway_wire::link::PairReport| {
        if report.from.cluster == own { report.to.cluster } else { report.from.cluster }
    };
    let Some(link) = reports.reports.first().and_then(|report| catalog.link_by_id(other(report)))
    else {
        return;
    };
    let is_idle = links.with_peer_mut(link.peer.id, |peer| {
        let is_member = |gateway| is_link_gateway(&catalog, own, link, gateway);
        peer.health.handle_sibling_reports(Instant::now(), reports, is_member);
        peer.health.poll_if_idle(Instant::now(), unix_now_ms())
    });
    if is_idle == Some(false) {
        links.pair_reports.wake();
    }
}

/// Starts the health task, except on forwarders.
pub(crate) fn start(state: &GatewayState) {
    if state.replica.node.role() != GatewayRole::Forwarder {
        state.tasks.spawn_critical("link health", run(state.clone()));
    }
}

async fn run(state: GatewayState) {
    let stop = state.tasks.token();
    let mut swept = Instant::now();
    loop {
        let now = Instant::now();
        if now >= swept + SWEEP_INTERVAL {
            swept = now;
            sweep(&state.replica, &state.links, now);
        }
        let wake = poll_links(&state.links, &state.forwarder);
        tokio::select! {
            () = state.links.pair_reports.woken() => {}
            () = tokio::time::sleep_until(wake.into()) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Polls the links that are due and returns when to poll again. Traffic speeds up heartbeats, and a
/// fault of the heartbeats speeds up probes.
fn poll_links(links: &LinkTable, forwarder: &Forwarder) -> Instant {
    let unix_ms = unix_now_ms();
    let now = Instant::now();
    let mut wake = now + IDLE_HEARTBEAT_INTERVAL;
    let mut outgoing = Vec::new();
    links.for_each_mut(|peer| {
        if peer.health.poll_timeout(now) <= now {
            let cluster = peer.imports.peer().id;
            if forwarder.has_link_traffic(cluster) {
                peer.health.keep_active(now);
            }
            outgoing.extend(peer.health.poll(now, unix_ms));
            if !peer.health.is_idle() {
                forwarder.keep_link_active(cluster);
            }
        }
        wake = wake.min(peer.health.poll_timeout(now));
    });
    for reports in outgoing {
        links.pair_reports.publish(reports);
    }
    wake
}

fn sweep(replica: &ClusterReplica, links: &LinkTable, now: Instant) {
    for link in replica.catalog().links() {
        links.with_peer_mut(link.peer.id, |peer| {
            peer.health.sweep(now, |node| link.gateways.contains_key(&node));
        });
    }
}

#[cfg(test)]
mod tests;
