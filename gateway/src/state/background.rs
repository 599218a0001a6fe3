//! Background tasks of the gateway state: presence, catalog changes and import expiry.
//! `forwarding_tables` updates the forwarder, and `resolver` resolves gateway names.

mod forwarding_tables;
mod resolver;

use super::revocation::SeenRevocations;
use super::{GatewayState, StateChange, import_rules};
use crate::cluster_peers::ClusterPeers;
use causeway_catalog::{Catalog, CatalogEvent, EventReplay};
use causeway_identity::TrustBundle;
use causeway_model::{GatewayFacts, HostPort, NodeId, Revision, Revocation, TrustDomain};
use causeway_presence::PresenceEvent;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "causeway_gateway::hub::drive";

/// How often to poll the forwarder for workloads that sent probes.
const PROBE_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of workloads or events processed per hold of the soft state lock.
const BATCH_SIZE: usize = 4096;

/// Starts the background tasks.
pub(crate) fn spawn_tasks(state: &GatewayState, peers: &ClusterPeers) {
    state.tasks.spawn_critical("presence", run_presence(state.clone(), peers.clone()));
    state.tasks.spawn_critical("heard", track_probes(state.clone()));
    state.tasks.spawn_critical("catalog", catalog(state.clone()));
    state.tasks.spawn_critical("tables", forwarding_tables::run(state.clone()));
    state.tasks.spawn_critical("imports", expire_imports(state.clone()));
    state.tasks.spawn_critical("gateway addresses", super::addresses::run(state.clone()));
    state.tasks.spawn_critical("virtual addresses", super::vips::run_allocator(state.clone()));
}

async fn run_presence(state: GatewayState, peers: ClusterPeers) {
    let stop = state.tasks.token();
    while !stop.is_cancelled() {
        let due = poll_presence(&state, &peers);
        let wait = due.map_or(Duration::from_millis(250), |due| {
            due.saturating_duration_since(Instant::now())
        });
        tokio::select! {
            () = state.presence_work.notified() => {}
            () = tokio::time::sleep(wait.min(Duration::from_millis(250))) => {}
            () = stop.cancelled() => {}
        }
    }
}

fn poll_presence(state: &GatewayState, peers: &ClusterPeers) -> Option<Instant> {
    let mut soft = state.soft();
    soft.presence.handle_timeout(Instant::now());
    for node in peers.connected() {
        while peers.has_capacity(node) {
            let Some(message) = soft.presence.poll_transmit_to(node) else { break };
            peers.send_presence(node, &message);
        }
    }
    drop(soft);
    publish_presence_events(state)
}

/// Publishes presence events, to the forwarder first. Returns the next presence deadline.
fn publish_presence_events(state: &GatewayState) -> Option<Instant> {
    loop {
        let mut soft = state.soft();
        let events: Vec<PresenceEvent> =
            std::iter::from_fn(|| soft.presence.poll_event()).take(BATCH_SIZE).collect();
        forwarding_tables::apply_presence_events(state, &soft.presence, &events);
        let now = Instant::now();
        for event in &events {
            if let PresenceEvent::Gone(workload) = event {
                soft.lost.handle_gone(now, *workload);
            }
        }
        let due = soft.presence.poll_timeout();
        drop(soft);
        let last = events.len() < BATCH_SIZE;
        let mut services = Vec::new();
        for event in events {
            match event {
                PresenceEvent::Up(_) | PresenceEvent::Changed(_) => {}
                PresenceEvent::Gone(workload) => state.notify(StateChange::WorkloadGone(workload)),
                PresenceEvent::ServiceChanged(service) => services.push(service),
            }
        }
        if !services.is_empty() {
            state.notify_services(services);
        }
        if last {
            return due;
        }
    }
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
async fn catalog(state: GatewayState) {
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
        let replay = state.registry.events_since(seen);
        seen = match &replay {
            EventReplay::Snapshot => catalog.revision(),
            EventReplay::Deltas(events) => events.last().map_or(seen, |(revision, _)| *revision),
        };
        for change in changes_from(replay) {
            state.notify(change);
        }
        state.tables_work.notify_one();
        tokio::select! {
            changed = watch.changed() => if changed.is_err() { return },
            () = stop.cancelled() => return,
        }
    }
}

/// Maps catalog events to session notifications. Most writes affect one service or no session at
/// all, so tens of thousands of sidecars need not re-evaluate everything.
fn changes_from(replay: EventReplay) -> Vec<StateChange> {
    let EventReplay::Deltas(events) = replay else { return vec![StateChange::Catalog] };
    let mut services = BTreeSet::new();
    for (_, event) in events {
        match event {
            CatalogEvent::TokensChanged
            | CatalogEvent::VipsAllocated
            | CatalogEvent::AttestorChanged(_) => {}
            CatalogEvent::ServiceChanged(name) | CatalogEvent::ServiceRemoved(name) => {
                services.insert(name);
            }
            _ => return vec![StateChange::Catalog],
        }
    }
    services.into_iter().map(StateChange::Service).collect()
}

/// Replaces the trusted bundles with those in the catalog.
fn install_trust_bundles(state: &GatewayState, catalog: &Catalog) {
    let own = state.own_bundle(catalog);
    let linked = catalog
        .links()
        .map(|link| (link.peer.trust_domain.clone(), link.roots.clone(), link.revoked.clone()));
    let bundles: Vec<TrustBundle> = std::iter::once((own.trust_domain, own.roots, own.revoked))
        .chain(linked)
        .filter_map(|(domain, roots, revoked)| match bundle(&domain, roots, revoked) {
            Ok(bundle) => Some(bundle),
            Err(error) => {
                tracing::error!(
                    target: LOG_TARGET, trust_domain = %domain, %error,
                    "invalid trust bundle in the registry"
                );
                None
            }
        })
        .collect();
    // Without its own bundle the gateway would refuse its own cluster.
    if bundles.first().is_none_or(|first| first.trust_domain != state.node.cluster().trust_domain) {
        return tracing::error!(
            target: LOG_TARGET,
            "this cluster's trust bundle is invalid; keeping the previous bundles"
        );
    }
    if let Err(error) = state.node.bundles().replace_all(bundles) {
        tracing::error!(
            target: LOG_TARGET, %error,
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

fn bundle(
    domain: &TrustDomain,
    roots: Vec<Vec<u8>>,
    revoked: Vec<Revocation>,
) -> Result<TrustBundle, causeway_identity::IdentityError> {
    TrustBundle::new(domain.clone(), roots)?.with_revoked(revoked)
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

async fn resolve_all(addrs: &[HostPort]) -> Vec<SocketAddr> {
    let mut all = Vec::new();
    for addr in addrs {
        match addr.socket_addr() {
            Some(addr) => all.push(addr),
            None => all.extend(resolver::resolve_or_warn(addr).await),
        }
    }
    all
}

/// Resolves the addresses of a gateway of this cluster.
pub(crate) async fn cluster_addrs(gateway: &GatewayFacts) -> Vec<SocketAddr> {
    resolve_all(&gateway.cluster_addrs).await
}

/// Resolves the addresses of a gateway of a linked cluster.
pub(crate) async fn link_addrs(gateway: &GatewayFacts) -> Vec<SocketAddr> {
    resolve_all(&gateway.link_addrs).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_look_at_no_more_than_what_changed() {
        let deltas = |events: &[CatalogEvent]| {
            changes_from(EventReplay::Deltas(
                events.iter().cloned().map(|event| (Revision(1), event)).collect(),
            ))
        };
        let (web, pay) = ("web.shop".parse().unwrap(), "pay.shop".parse().unwrap());
        let changed =
            |name: &causeway_model::ServiceName| CatalogEvent::ServiceChanged(name.clone());
        assert_eq!(deltas(&[]), []);
        assert_eq!(deltas(&[CatalogEvent::TokensChanged, CatalogEvent::VipsAllocated]), []);
        let removed = CatalogEvent::ServiceRemoved(pay);
        let told =
            deltas(&[changed(&web), removed.clone(), changed(&web), CatalogEvent::TokensChanged]);
        assert_eq!(
            told,
            [StateChange::Service("pay.shop".parse().unwrap()), StateChange::Service(web.clone())]
        );
        assert_eq!(
            deltas(&[changed(&web), CatalogEvent::KeysChanged, removed]),
            [StateChange::Catalog]
        );
        assert_eq!(deltas(&[CatalogEvent::ExportChanged(web)]), [StateChange::Catalog]);
        assert_eq!(changes_from(EventReplay::Snapshot), [StateChange::Catalog]);
    }
}
