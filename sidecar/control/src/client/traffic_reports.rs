//! Sends traffic statistics and the sidecar's status, each report to one gateway.
//!
//! Sessions take reports from a short queue between their other messages. A report that no session
//! can take now is discarded, because a gateway attributes counts to the second of their arrival.

use super::shared_state::ClientState;
use causeway_runtime::clock::{unix_now, unix_secs};
use causeway_runtime::logs;
use causeway_wire::control::ToGateway;
use causeway_wire::telemetry::details::TrafficDetails;
use causeway_wire::telemetry::{
    IDLE_STATUS_INTERVAL, REPORT_INTERVAL, STATUS_INTERVAL, SidecarStatus, TrafficReport,
    bounded_text,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tokio_util::sync::CancellationToken;

/// Minimum time between reports of changed problems.
const MIN_PROBLEM_INTERVAL: Duration = Duration::from_millis(100);

/// Reports until `stop` is cancelled. Without traffic, it only wakes for the status.
pub(super) async fn run(shared: Arc<ClientState>, stop: CancellationToken) {
    let mut queues = shared.reports.queues.changes();
    // both timers stay in phase, so the status needs no wakeup of its own while there is traffic
    let [mut traffic, mut status] = [REPORT_INTERVAL, STATUS_INTERVAL].map(interval);
    traffic.set_missed_tick_behavior(MissedTickBehavior::Skip);
    status.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut last_status = Instant::now();
    let mut sent = None;
    loop {
        let traffic_due = async {
            shared.reports.traffic.has_traffic().await;
            traffic.tick().await
        };
        let problems_changed = async {
            if last_status.elapsed() < MIN_PROBLEM_INTERVAL {
                sleep_until(last_status + MIN_PROBLEM_INTERVAL).await;
            }
            shared.reports.traffic.problems_changed().await;
        };
        tokio::select! {
            () = stop.cancelled() => return,
            _ = traffic_due => {
                report_traffic(&shared);
                continue;
            }
            _ = status.tick() => {
                let may_wait = last_status.elapsed() + STATUS_INTERVAL / 2 < IDLE_STATUS_INTERVAL;
                if may_wait && shared.overlay.is_idle() && sent == Some(rounded(status_of(&shared)))
                {
                    continue;
                }
            }
            // the state owns the sender
            _ = queues.changed() => {}
            () = problems_changed => {}
        }
        last_status = Instant::now();
        sent = None;
        if let Some(queue) = reserve(&shared) {
            let status = Some(status_of(&shared));
            sent = status.clone().map(rounded);
            queue.send(TrafficReport { status, ..Default::default() }.into());
        }
    }
}

/// `status` without the variations that are not worth a report from an idle sidecar.
fn rounded(mut status: SidecarStatus) -> SidecarStatus {
    status.paths.sort_by_key(|path| (path.cluster, path.endpoint));
    for path in &mut status.paths {
        path.rtt_us = 0;
        path.congestion_window = 0;
    }
    let cpu_wait_percent = status.cpu_wait_percent / 10;
    SidecarStatus { unix_time: 0, gateway_rtt_us: None, cpu_wait_percent, ..status }
}

/// Queues the traffic since the last report, if there was any.
pub(super) fn report_traffic(shared: &ClientState) {
    let now = std::time::Instant::now();
    let report = shared.reports.traffic.take_report(now);
    let details = shared.reports.traffic.take_details(now);
    if report != TrafficReport::default() {
        match reserve(shared) {
            Some(queue) => drop(queue.send(report.into())),
            None => shared.reports.traffic.count_discarded(&report),
        }
    }
    if details != TrafficDetails::default()
        && let Some(queue) = reserve(shared)
    {
        queue.send(details.into());
    }
    // these wait for a gateway, because an allow list needs every destination
    if shared.reports.traffic.has_outside()
        && let Some(queue) = reserve(shared)
    {
        queue.send(shared.reports.traffic.take_outside().into());
    }
}

/// Reserves a place in the queue of the oldest session whose gateway responds to probes. Reports to
/// a stalled gateway would arrive all at once later.
fn reserve(shared: &ClientState) -> Option<mpsc::OwnedPermit<ToGateway>> {
    let paths = shared.overlay.gateways();
    shared.reports.queues.reserve(|node| paths.iter().any(|path| path.node == node && path.alive))
}

fn status_of(shared: &ClientState) -> SidecarStatus {
    let gateway = shared.overlay.gateways().into_iter().find(|path| path.alive);
    let rtt = gateway.as_ref().and_then(|path| path.srtt);
    SidecarStatus {
        host: bounded_text(&rustix::system::uname().nodename().to_string_lossy()),
        unix_time: unix_now(),
        svid_expires_at: unix_secs(shared.identity.svid.current().not_after()),
        gateway_rtt_us: rtt.map(|rtt| u32::try_from(rtt.as_micros()).unwrap_or(u32::MAX)),
        uses_tcp: gateway.is_some_and(|path| path.over_tcp),
        log_filter: bounded_text(&logs::current_filter()),
        ..shared.reports.traffic.status()
    }
}
