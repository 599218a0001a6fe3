//! Collects the observations that can prove a sidecar's death: of its port and of its pod.

use super::LivenessCheck;
use crate::{GatewayState, StateChange};
use causeway_model::WorkloadId;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};

/// Each check needs a socket.
const MAX_CHECKS: usize = 128;
/// How long a check waits for an ICMP error.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(200);

/// Observes each workload when that is due, and announces deaths.
pub(in crate::state) async fn check_continuously(state: GatewayState) -> ! {
    let workloads = &state.workloads;
    let mut checks = JoinSet::new();
    loop {
        while checks.len() < MAX_CHECKS {
            let due = workloads.deaths.lock().take_due(Instant::now());
            let Some((workload, earlier)) = due else { break };
            checks.spawn(check(state.clone(), workload, earlier));
        }
        let due = workloads.deaths.lock().next_due();
        let may_start = due.is_some() && checks.len() < MAX_CHECKS;
        tokio::select! {
            Some(_) = checks.join_next() => {}
            () = workloads.presence_changed.notified() => {}
            () = sleep_until(due.unwrap_or_else(Instant::now).into()), if may_start => {}
        }
    }
}

async fn check(state: GatewayState, workload: WorkloadId, earlier: LivenessCheck) {
    let mut observed = observe_pod(&state, workload, &earlier);
    // Only an address that has echoed a cookie gets a datagram, never one that is merely claimed.
    observed.source = state.forwarder.udp_source(workload).or(earlier.source);
    if let Some(source) = observed.source
        && (observed.source != earlier.source || !state.workloads.is_alive(workload))
    {
        observed.is_refused = is_refused(source)
            .await
            .inspect_err(|error| tracing::debug!(%workload, %error, "cannot check a port"))
            .unwrap_or(false);
    }
    let proof =
        state.workloads.deaths.lock().handle_observation(Instant::now(), workload, observed);
    if let Some(proof) = proof {
        tracing::debug!(%workload, cause = ?proof, "a sidecar is dead: telling its peers");
        state.platform.handle_death(workload);
        state.changes.notify(StateChange::WorkloadGone(workload));
    }
    let mut ended = state.workloads.deaths.lock().end_wait(Instant::now(), workload);
    ended.retain(|last| {
        last.is_named_host
            || !state.workloads.has_healthy(&last.service)
            || !state.services.listing(&last.service).members.is_empty()
    });
    let services: Vec<_> = ended.into_iter().map(|last| last.service).collect();
    if !services.is_empty() {
        state.changes.notify_services(services);
    }
}

fn observe_pod(
    state: &GatewayState,
    workload: WorkloadId,
    earlier: &LivenessCheck,
) -> LivenessCheck {
    let live = state.workloads.read();
    let platform = state.platform.read();
    let Some(inventory) = platform.platform.as_ref().map(|platform| &platform.inventory) else {
        return LivenessCheck { instance: earlier.instance.clone(), ..LivenessCheck::default() };
    };
    let row = live.presence.get(workload).map(|present| present.row);
    let current = row.and_then(|row| inventory.confirm(&row.identity, row.addresses()));
    let instance = current.map(|pod| &pod.name).or(earlier.instance.as_ref()).cloned();
    let is_deleted = instance.as_ref().is_some_and(|name| inventory.instance(name).is_none());
    LivenessCheck { instance, is_deleted, ..LivenessCheck::default() }
}

/// Whether an empty datagram to `addr` gets ICMP's "port unreachable". Sidecars ignore it.
async fn is_refused(addr: SocketAddr) -> io::Result<bool> {
    let ip = addr.ip().to_canonical();
    let any: IpAddr =
        if ip.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect((ip, addr.port())).await?;
    socket.send(&[]).await?;
    // the socket's error is the result in either case
    let _ = timeout(REFUSAL_TIMEOUT, socket.ready(Interest::ERROR)).await;
    Ok(socket.take_error()?.is_some_and(|error| error.kind() == ErrorKind::ConnectionRefused))
}
