//! Background tasks of the gateway state: applying catalog changes, refreshing workloads from
//! probes, and expiring imports.

use super::forwarding_tables::ForwardingTableWriter;
use super::revocation::SeenRevocations;
use super::workloads::PROBE_POLL_INTERVAL;
use super::{GatewayState, PlatformMirror, telemetry};
use crate::ClusterReplica;
use crate::sibling_connections::ClusterPeers;
use causeway_catalog::Catalog;
use causeway_identity::{IdentityError, TrustBundle};
use causeway_model::Revision;
use causeway_runtime::Tasks;
use causeway_runtime::clock::next_tick;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// How often to expire imports and measure the replica's lag.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(250);
/// With more unread packets and waiting tasks, updates for sidecars slow down.
const MAX_BACKLOG: usize = 64;

/// Starts the background tasks.
pub fn spawn_tasks(state: &GatewayState, peers: &ClusterPeers) {
    let GatewayState { tasks, forwarder, workloads, links, siblings, addresses, .. } =
        state.clone();
    let tables = ForwardingTableWriter {
        replica: state.replica.clone(),
        forwarder: forwarder.clone(),
        workloads: workloads.clone(),
        addresses: addresses.clone(),
    };
    let presence =
        run_presence(tables.clone(), state.platform.clone(), peers.clone(), tasks.token());
    tasks.spawn_critical("presence", presence);
    let deaths = super::deaths::check_continuously(state.clone());
    let stop = tasks.token();
    tasks.spawn_critical("deaths", async move {
        stop.run_until_cancelled(deaths).await;
    });
    repeat(&tasks, "heard", PROBE_POLL_INTERVAL, move || workloads.record_probes());
    tasks.spawn_critical("catalog", follow_catalog(state.clone()));
    tasks.spawn_critical("session updates", wake_sessions(state.clone()));
    tasks.spawn_critical("tables", tables.run(tasks.clone()));
    repeat(&tasks, "imports", EXPIRY_INTERVAL, move || {
        siblings.record_lag(Instant::now());
        links.expire_imports(Instant::now());
    });
    tasks.spawn_critical("gateway addresses", addresses.follow_probes(tasks.token()));
    let statistics = state.telemetry.clone();
    let stop = tasks.token();
    tasks.spawn_critical("statistics", async move {
        stop.run_until_cancelled(statistics.add_backlog()).await;
    });
    let reports = state.telemetry.clone();
    tasks.spawn_critical(
        "reports",
        telemetry::run_relay(reports.clone(), peers.clone(), tasks.token()),
    );
    tasks.spawn_critical("platform", state.platform.clone().follow_offers(tasks.token()));
    tasks.spawn("own load", telemetry::measure_load(reports, forwarder, tasks.token()));
    let missed_policies = state.missed_policies.clone();
    let stop = tasks.token();
    tasks.spawn_critical("missed policies", async move {
        stop.run_until_cancelled(Box::pin(missed_policies.catch_up())).await;
    });
    tasks.spawn_critical("evacuations", super::evacuation::run(state.clone(), peers.clone()));
    let assessments = state.assessments.clone();
    let stop = tasks.token();
    tasks.spawn_critical("assessments", async move {
        stop.run_until_cancelled(assessments.keep_saved()).await;
    });
    tasks.spawn_critical("history", state.history.clone().run(peers.clone(), tasks.token()));
    tasks.spawn_critical("virtual addresses", state.vips.clone().run(tasks.token()));
}

/// Calls `work` every `period` until shutdown.
fn repeat(tasks: &Tasks, name: &'static str, period: Duration, work: impl Fn() + Send + 'static) {
    let stop = tasks.token();
    tasks.spawn_critical(name, async move {
        while stop.run_until_cancelled(next_tick(period)).await.is_some() {
            work();
        }
    });
}

async fn wake_sessions(state: GatewayState) {
    let runtime = tokio::runtime::Handle::current().metrics();
    let is_behind = || state.endpoint.unread_packets() + runtime.global_queue_depth() > MAX_BACKLOG;
    let waking = state.changes.sessions.wake_sessions(is_behind);
    state.tasks.token().run_until_cancelled(waking).await;
}

/// The forwarder and the platform learn of a workload before any session does.
async fn run_presence(
    tables: ForwardingTableWriter,
    platform: Arc<PlatformMirror>,
    peers: ClusterPeers,
    stop: CancellationToken,
) {
    let running = tables.workloads.run(&peers, |presence, events| {
        tables.apply_presence_events(presence, events);
        platform.apply_presence_events(presence, events);
    });
    stop.run_until_cancelled(running).await;
}

/// Applies catalog changes to trust bundles, links and siblings, and notifies sessions.
async fn follow_catalog(state: GatewayState) {
    let mut watch = state.replica.registry.watch();
    let stop = state.tasks.token();
    let mut seen = Revision(0);
    let mut trusted = None;
    let mut revoked = SeenRevocations::default();
    let mut at_startup = true;
    loop {
        let catalog = watch.borrow_and_update().clone();
        // Only parse certificates when they changed.
        if trusted.replace(catalog.trust_revision()) != Some(catalog.trust_revision()) {
            install_trust_bundles(&state.replica, &catalog);
            revoked.evict(&catalog, &state.workloads);
        }
        state.links.sync(&catalog, at_startup);
        at_startup = catalog.gateways().len() == 0;
        for node in state.siblings.sync(&catalog) {
            state
                .workloads
                .update_presence(|presence| presence.handle_peer_removed(Instant::now(), node));
            state.telemetry.dry_runs().handle_gateway_removed(Instant::now());
            state.addresses.forget_address(node);
        }
        state.addresses.forget_linked_addresses(&catalog);
        state.telemetry.dry_runs().handle_catalog(Instant::now(), &catalog);
        state.attestors.sync(&catalog);
        state
            .workloads
            .deaths
            .lock()
            .handle_access_revision(Instant::now(), catalog.access_revision());
        seen = state.changes.publish_catalog_events(&catalog, seen);
        state.addresses.refresh_tables();
        tokio::select! {
            changed = watch.changed() => if changed.is_err() { return },
            () = stop.cancelled() => return,
        }
    }
}

/// Replaces the trusted bundles with those in the catalog.
fn install_trust_bundles(replica: &ClusterReplica, catalog: &Catalog) {
    let own = replica.own_bundle(catalog);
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
    if bundles.first().is_none_or(|first| first.trust_domain != replica.node.cluster().trust_domain)
    {
        return tracing::error!(
            "this cluster's trust bundle is invalid; keeping the previous bundles"
        );
    }
    if let Err(error) = replica.node.bundles().replace_all(bundles) {
        tracing::error!(
            %error,
            "the registry's trust bundles are invalid; keeping the previous bundles"
        );
    }
}
