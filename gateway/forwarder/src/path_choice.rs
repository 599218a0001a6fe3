//! The task that runs a [`PathSelector`] for each link and marks its choice in the tables.

mod sender;

use super::gateway_paths::{LinkSockets, PortPath};
use super::path_measurement::{PathEvent, PathEventKind, detour_id};
use super::shared::ForwarderShared;
use super::tables::ForwardingTables;
use causeway_model::ClusterId;
use causeway_paths::{LinkPathCandidate, PathPlan, PathSelector};
use rustc_hash::{FxHashMap, FxHashSet};
use sender::MeasurementSender;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// Events that may wait for the task. A lost one only costs a sample.
pub(super) const EVENT_QUEUE: usize = 16_384;
/// The time between decisions while any path is watched, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(50);
const IDLE_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
struct LinkPathState {
    plan: PathPlan,
    sender: MeasurementSender,
    next_poll: Option<Instant>,
    /// Whether there are measurements that the plan has not seen.
    is_outdated: bool,
}

pub(super) async fn run(
    shared: Arc<ForwarderShared>,
    sockets: Arc<LinkSockets>,
    mut events: mpsc::Receiver<PathEvent>,
    stop: CancellationToken,
) {
    let mut links: FxHashMap<ClusterId, LinkPathState> = FxHashMap::default();
    loop {
        let measured = record_events(&shared, &mut events);
        let tables = shared.tables.load_full();
        let now = Instant::now();
        links.retain(|cluster, _| tables.links.contains_key(cluster));
        shared.selectors().retain(|cluster, _| tables.links.contains_key(cluster));
        let mut wait = IDLE_INTERVAL;
        for &cluster in tables.links.keys() {
            let link = links.entry(cluster).or_default();
            if link.plan != PathPlan::default() {
                shared.record_path_change(Some(cluster));
            }
            link.is_outdated |= measured.contains(&cluster);
            if link.is_outdated || !tables.is_idle(cluster, shared.millis(now)) {
                wait = wait.min(link.poll(&shared, &tables, cluster, now));
            }
            let due = link.sender.send_due(&shared, &sockets, &tables, cluster, &link.plan);
            wait = wait.min(due);
        }
        drop(tables);
        let is_idle = wait == IDLE_INTERVAL && !shared.is_active();
        tokio::select! {
            () = tokio::time::sleep(wait), if !is_idle => {}
            () = shared.next_path_check(wait), if is_idle => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Returns the links that had any.
fn record_events(
    shared: &ForwarderShared,
    events: &mut mpsc::Receiver<PathEvent>,
) -> FxHashSet<ClusterId> {
    let mut measured = FxHashSet::default();
    let mut selectors = shared.selectors();
    let queued = std::iter::from_fn(|| events.try_recv().ok()).take(EVENT_QUEUE);
    for PathEvent { cluster, path, at, seq, kind } in queued {
        let meter = selectors.entry(cluster).or_insert_with(|| PathSelector::new(at)).meter(path);
        match kind {
            PathEventKind::Probe(counts) => meter.on_probe(at, seq, counts),
            PathEventKind::Reply(report) => meter.on_reply(at, seq, report),
        }
        measured.insert(cluster);
    }
    measured
}

impl LinkPathState {
    /// Makes and applies a new plan if one is due. Returns the time between plans.
    fn poll(
        &mut self,
        shared: &ForwarderShared,
        tables: &ForwardingTables,
        cluster: ClusterId,
        now: Instant,
    ) -> Duration {
        self.next_poll.take_if(|at| *at <= now);
        if self.next_poll.is_none()
            && let Some(selector) = shared.selectors().get_mut(&cluster)
        {
            selector.pause_searches(shared.defers_link(cluster));
            let plan = selector.poll(now, paths(tables, cluster).map(|(path, _)| path).collect());
            mark(tables, cluster, &plan);
            if plan.watched != self.plan.watched {
                shared.wake_link(cluster);
            }
            if plan.chosen != self.plan.chosen {
                shared.record_failover();
                match plan.chosen.zip(selector.report().fault) {
                    Some((path, (fault, _))) => {
                        tracing::info!(%cluster, ?fault, ?path, "traffic moved to a better path");
                    }
                    None => tracing::info!(%cluster, "traffic returned to the default paths"),
                }
            }
            if plan.padding != self.plan.padding {
                let padding = plan.padding;
                tracing::debug!(%cluster, ?padding, paths = ?selector.report(), "path trial");
            }
            self.plan = plan;
            self.is_outdated = false;
        }
        let interval = if self.plan.watched.is_empty() { IDLE_INTERVAL } else { BUSY_INTERVAL };
        self.next_poll.get_or_insert(now + interval);
        interval
    }
}

fn mark(tables: &ForwardingTables, cluster: ClusterId, plan: &PathPlan) {
    for (LinkPathCandidate { id, .. }, path) in paths(tables, cluster) {
        let is_avoided = plan.chosen.is_some_and(|to| to != id) && !plan.kept.contains(&id);
        path.chosen.store(plan.chosen == Some(id), Relaxed);
        path.avoided.store(is_avoided, Relaxed);
        path.watched.store(plan.watched.contains(&id), Relaxed);
        path.congested.store(plan.congested.contains(&id), Relaxed);
    }
    for target in tables.links.get(&cluster).into_iter().flatten() {
        target.wants_tunnel.store(plan.tunnel_to == Some(target.node()), Relaxed);
    }
}

/// All paths to `cluster`, in the order in which routing tries them.
fn paths(
    tables: &ForwardingTables,
    cluster: ClusterId,
) -> impl Iterator<Item = (LinkPathCandidate, &PortPath)> {
    let direct = tables.links.get(&cluster).into_iter().flatten().flat_map(|target| {
        let ports = target.ports.iter().enumerate().filter(|(port, _)| target.is_probed_by(*port));
        ports.map(|(port, path)| {
            let is_usable = !path.draining.load(Relaxed) && !path.too_small.load(Relaxed);
            let id = target.path_id(port);
            let is_preferred = target.is_preferred;
            (LinkPathCandidate { id, is_preferred, is_usable }, path)
        })
    });
    direct.chain(tables.detours_to(cluster).iter().map(|detour| {
        let id = detour_id(detour.hop.next);
        (LinkPathCandidate { id, is_preferred: false, is_usable: true }, &*detour.path)
    }))
}
