//! Probes other gateways.
//!
//! Each forwarder thread probes every other gateway from its own source port and tracks path
//! liveness for that port only, so threads never wait for each other.

mod burst;
mod path;

use super::counters::{BatchCounters, DropReason};
use super::gateway_paths::ForwardTarget;
use super::shared::{ForwarderShared, SourceAdmission};
use super::source::{ProbeArrival, SourceClass};
use super::tables::ForwardingTables;
use causeway_model::NodeId;
use causeway_transport::tunnel::is_tunnel_addr;
use causeway_wire::probe::{self, PROBE_LEN, ProbeReply};
use path::ProbedPath;
use rustc_hash::{FxHashMap, FxHashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The longest time that a thread sleeps.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// Probes other gateways for one thread.
pub(super) struct GatewayProber {
    port: usize,
    shared: Arc<ForwarderShared>,
    /// By gateway, its address and the local listener.
    states: FxHashMap<(SourceClass, SocketAddr, usize), ProbedPath>,
    /// When the first path is due. Until then, a batch of packets causes no work here.
    due: Option<Instant>,
}

impl GatewayProber {
    pub(super) fn new(port: usize, shared: Arc<ForwarderShared>) -> Self {
        Self { port, shared, states: FxHashMap::default(), due: None }
    }

    /// Updates the probed targets after a table change.
    pub(super) fn sync_targets(&mut self, tables: &ForwardingTables) {
        let kept: FxHashSet<_> = tables.targets.iter().map(Arc::as_ptr).collect();
        for (_, path) in
            self.states.extract_if(|_, path| !kept.contains(&Arc::as_ptr(&path.target)))
        {
            // a tunnel that closes is removed before it can miss a probe
            if is_tunnel_addr(path.target.addr) && path.state.is_alive() {
                self.shared.record_failover();
                self.shared.record_path_change(path.target.cluster());
            }
        }
        let is_own =
            |to: &&Arc<ForwardTarget>| self.port < to.ports.len() && to.is_probed_by(self.port);
        for target in tables.targets.iter().filter(is_own) {
            let key = (target.class, target.addr, target.listener);
            self.states.entry(key).or_insert_with(|| ProbedPath::new(target.clone(), self.port));
        }
        self.due = None;
    }

    /// Makes the paths due that other threads have woken.
    pub(super) fn on_wakeup(&mut self) {
        self.states.values_mut().for_each(ProbedPath::on_wakeup);
        self.due = None;
    }

    /// Sends due probes and counts missed ones. Returns the time until the next call.
    pub(super) fn run(
        &mut self,
        tables: &ForwardingTables,
        send: impl Fn(&[u8], &ForwardTarget),
        now: Instant,
        counts: &mut BatchCounters,
    ) -> Duration {
        let mut send = |probe: &[u8], to: &ForwardTarget| {
            counts.probes_sent += 1;
            send(probe, to);
        };
        if self.due.is_none_or(|due| due <= now) {
            let paths = self.states.values_mut();
            self.due = paths.map(|path| path.poll(&self.shared, tables, now, &mut send)).min();
        }
        self.due.map_or(MAX_WAIT, |due| due.saturating_duration_since(now).min(MAX_WAIT))
    }

    /// Handles a probe reply that arrived on this thread, in a datagram of `length` bytes.
    pub(super) fn on_reply(
        &mut self,
        now: Instant,
        (from, listener): (SocketAddr, usize),
        datagram: &[u8; PROBE_LEN],
        length: usize,
    ) -> Result<(), DropReason> {
        let answer = ProbeReply::decode(datagram).ok_or(DropReason::BadProbe)?;
        let found = self.states.iter_mut().find(|(key, path)| {
            (key.1, key.2) == (from, listener)
                && path.target.node().0 == answer.responder
                && probe::verify(datagram, &path.target.key)
        });
        let Some((_, path)) = found else {
            let responder = NodeId(answer.responder);
            return self.reassign_tunnel(from, responder, datagram).ok_or(DropReason::BadProbe);
        };
        path.on_reply(&self.shared, now, &answer, length);
        self.due = None;
        Ok(())
    }

    /// Makes the tunnel at `addr` a path to the `responder` of a `reply`, unless that has one. A
    /// load balancer may pass a tunnel to any gateway of the linked cluster.
    fn reassign_tunnel(
        &self,
        addr: SocketAddr,
        responder: NodeId,
        reply: &[u8; PROBE_LEN],
    ) -> Option<()> {
        let tunnels = || self.states.values().filter(|path| is_tunnel_addr(path.target.addr));
        let dialed = &tunnels().find(|path| path.target.addr == addr)?.target;
        let cluster = dialed.cluster()?;
        if !probe::verify(reply, &dialed.key) {
            return None;
        }
        let class = SourceClass::Link(cluster, responder);
        let arrival = ProbeArrival::default();
        if !tunnels().any(|path| path.target.class == class && path.state.is_alive()) {
            // if the queue is full, the next reply retries
            let _ = self.shared.admissions.try_send(SourceAdmission { addr, class, arrival });
        }
        Some(())
    }
}
