//! Background tasks of the gateway state: applying catalog changes, refreshing workloads from
//! probes, and expiring imports.

use super::revocation::SeenRevocations;
use super::service_updates::{BATCH_SIZE, publish_catalog_events, run_presence};
use super::{GatewayState, forwarding_tables, import_rules, telemetry};
use crate::sibling_connections::ClusterPeers;
use causeway_catalog::Catalog;
use causeway_identity::{IdentityError, TrustBundle};
use causeway_model::{NodeId, Revision};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How often to poll the forwarder for workloads that sent probes.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Starts the background tasks.
pub fn spawn_tasks(state: &GatewayState, peers: &ClusterPeers) {
    state.tasks.spawn_critical("presence", run_presence(state.clone(), peers.clone()));
    state.tasks.spawn_critical("heard", track_probes(state.clone()));
    state.tasks.spawn_critical("catalog", follow_catalog(state.clone()));
    state.tasks.spawn_critical("tables", forwarding_tables::run(state.clone()));
    state.tasks.spawn_critical("imports", expire_imports(state.clone()));
    state.tasks.spawn_critical("gateway addresses", super::addresses::run(state.clone()));
    state.tasks.spawn_critical("reports", telemetry::run_relay(state.clone(), peers.clone()));
    state.tasks.spawn_critical("platform", super::platform::follow_offers(state.clone()));
    state.tasks.spawn("own load", telemetry::measure_load(state.clone()));
    state.tasks.spawn_critical("virtual addresses", super::vips::run_allocator(state.clone()));
}

/// Refreshes workloads from their probes. Uses the arrival time, so that polling does not extend a
/// lease.
async fn track_probes(state: GatewayState) {
    let stop = state.tasks.token();
    let mut tick = tokio::time::interval(PROBE_POLL_INTERVAL);
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            () = stop.cancelled() => return,
        }
        let workloads = state.forwarder.recently_seen(PROBE_POLL_INTERVAL * 2);
        for workloads in workloads.chunks(BATCH_SIZE) {
            let mut soft = state.soft();
            workloads.iter().for_each(|&(workload, at)| soft.presence.handle_seen(at, workload));
        }
    }
}

/// Applies catalog changes to trust bundles, links and siblings, and notifies sessions.
async fn follow_catalog(state: GatewayState) {
    let mut watch = state.registry.watch();
    let stop = state.tasks.token();
    let (mut seen, mut trusted, mut revoked) = (Revision(0), None, SeenRevocations::default());
    loop {
        let catalog = watch.borrow_and_update().clone();
        // Only parse certificates when they changed.
        if trusted.replace(catalog.trust_revision()) != Some(catalog.trust_revision()) {
            install_trust_bundles(&state, &catalog);
            state.evict_revoked(&catalog, &mut revoked);
        }
        sync_with_catalog(&state, &catalog);
        state.attestors.sync(&catalog);
        seen = publish_catalog_events(&state, &catalog, seen);
        state.tables_work.notify_one();
        tokio::select! {
            changed = watch.changed() => if changed.is_err() { return },
            () = stop.cancelled() => return,
        }
    }
}

/// Replaces the trusted bundles with those in the catalog.
fn install_trust_bundles(state: &GatewayState, catalog: &Catalog) {
    let own = state.own_bundle(catalog);
    let linked = catalog
        .links()
        .map(|link| (link.peer.trust_domain.clone(), link.roots.clone(), link.revoked.clone()));
    let bundles: Vec<TrustBundle> = std::iter::once((own.trust_domain, own.roots, own.revoked))
        .chain(linked)
        .filter_map(|(domain, roots, revoked)| {
            let bundle = TrustBundle::new(domain.clone(), roots);
            let bundle = bundle.and_then(|bundle| bundle.with_revoked(revoked));
            let log = |error: &IdentityError| {
                tracing::error!(
                    trust_domain = %domain, %error,
                    "invalid trust bundle in the registry"
                )
            };
            bundle.inspect_err(log).ok()
        })
        .collect();
    // Without its own bundle the gateway would refuse its own cluster.
    if bundles.first().is_none_or(|first| first.trust_domain != state.node.cluster().trust_domain) {
        return tracing::error!(
            "this cluster's trust bundle is invalid; keeping the previous bundles"
        );
    }
    if let Err(error) = state.node.bundles().replace_all(bundles) {
        tracing::error!(
            %error,
            "the registry's trust bundles are invalid; keeping the previous bundles"
        );
    }
}

fn sync_with_catalog(state: &GatewayState, catalog: &Catalog) {
    let mut changed = Vec::new();
    let mut soft = state.soft();
    soft.peers.retain(|id, peer| {
        let kept = catalog.link_by_id(*id).is_some();
        if !kept {
            changed.extend(peer.imports.retained(None).map(|import| import.name()));
        }
        kept
    });
    soft.descriptions.retain(|cluster| catalog.link_by_id(cluster).is_some());
    let first = soft.members.is_empty();
    for link in catalog.links() {
        let rules = import_rules(link);
        let now = Instant::now();
        let linked = soft.peers.entry(link.peer.id).or_insert_with(|| state.new_peer(link, first));
        if linked.rules != rules {
            linked.rules = rules.clone();
            let change = linked.imports.set_rules(now, rules);
            changed.extend(linked.apply_import_change(change));
        }
    }
    // Only former members count as removed: a replica that is catching up does not know every
    // gateway yet.
    let members: BTreeSet<NodeId> = catalog.gateways().map(|gateway| gateway.node).collect();
    let removed: Vec<NodeId> = soft.members.difference(&members).copied().collect();
    for node in removed {
        soft.presence.handle_peer_removed(Instant::now(), node);
        soft.dry_runs.handle_gateway_removed(Instant::now());
        state.forget_address(node);
    }
    state.forget_linked_addresses(catalog);
    soft.dry_runs.handle_catalog(Instant::now(), catalog);
    soft.siblings.retain(&members);
    soft.members = members;
    drop(soft);
    state.notify_services(changed);
}

/// Marks the imports of unresponsive links stale and eventually withdraws them. Also tracks replica
/// lag.
async fn expire_imports(state: GatewayState) {
    let stop = state.tasks.token();
    let mut tick = tokio::time::interval(Duration::from_millis(250));
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            () = stop.cancelled() => return,
        }
        let now = Instant::now();
        record_lag(&state, now);
        let mut changed = Vec::new();
        for peer in state.soft().peers.values_mut() {
            if peer.imports.poll_timeout().is_some_and(|due| due <= now) {
                let change = peer.imports.handle_timeout(now);
                changed.extend(peer.apply_import_change(change));
            }
        }
        state.notify_services(changed);
    }
}

fn record_lag(state: &GatewayState, now: Instant) {
    let status = state.registry.status();
    let mut soft = state.soft();
    let newest = soft.siblings.newest_revision().unwrap_or_default().max(status.last_log);
    soft.lag.observe(now, status.applied, newest);
}
