//! Replies to probes from sidecars and gateways, and probes other gateways.
//!
//! Each forwarder thread probes every other gateway from its own source port and tracks path
//! liveness for that port only, so threads never wait for each other.

use super::counters::{BatchCounters, DropReason};
use super::gateway_paths::{ForwardTarget, IN_USE_MS};
use super::path_measurement::{PathEvent, PathEventKind};
use super::shared::{ForwarderShared, SourceAdmission};
use super::size_check::{SizeCheck, SmallProbeResults};
use super::source::{ProbeArrival, SourceClass};
use super::tables::ForwardingTables;
use causeway_model::{NodeId, WorkloadId};
use causeway_transport::path_liveness::{PathState, PathTransition, ProbeTiming};
use causeway_transport::tunnel::is_tunnel_addr;
use causeway_wire::mac_tag;
use causeway_wire::probe::{
    self, PADDED_PROBE_LEN, PROBE_LEN, Probe, ProbeReply, ProbeScope, ResponderState,
};
use rustc_hash::FxHashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// A failure within this time after the last packet may have hit it, even on the longest paths.
pub(super) const RECENT_USE_MS: u64 = 500;

/// A probe that passed verification.
pub(super) struct VerifiedProbe {
    /// The reply to send, and the key for its tag.
    pub(super) reply: ProbeReply,
    pub(super) key: [u8; 32],
    /// The sender.
    pub(super) class: SourceClass,
    /// Whether the probe echoed the cookie, which validates its source address.
    pub(super) cookie_echoed: bool,
    /// Whether the sender reports that it receives no replies from this gateway.
    pub(super) misses_replies: bool,
    /// Whether the sender has traffic on this path.
    pub(super) in_use: bool,
    /// Whether the sender asks for a tunnel.
    pub(super) wants_tunnel: bool,
    /// Whether the sender uses this tunnel although UDP works.
    pub(super) has_udp: bool,
    /// The interval that the sender announces, in seconds.
    pub(super) idle_interval_s: u8,
}

/// What a reply reports besides the tables' state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ResponderStatus {
    pub(super) interval_ms: u32,
    pub(super) failovers: u8,
}

/// Verifies a probe. Returns `None` if it is malformed, the sender is unknown or the tag is
/// invalid.
pub(super) fn verify_probe(
    tables: &ForwardingTables,
    cookie_secret: &[u8; 32],
    datagram: &[u8; PROBE_LEN],
    from: SocketAddr,
    status: ResponderStatus,
) -> Option<VerifiedProbe> {
    let probe = Probe::decode(datagram)?;
    let (class, key) = sender(tables, &probe)?;
    if !probe::verify(datagram, &key) {
        return None;
    }
    let cookie = cookie(cookie_secret, from, &probe);
    let state = if tables.ready && !tables.draining {
        ResponderState::Ready
    } else {
        ResponderState::NotReady
    };
    let answer = ProbeReply {
        scope: probe.scope,
        state,
        interval_ms: status.interval_ms,
        failovers: status.failovers,
        responder: tables.node.0,
        seq: probe.seq,
        cookie,
        accepts_padding: true,
        accepts_idle_interval: false,
        arrivals: None,
    };
    Some(VerifiedProbe {
        reply: answer,
        key,
        class,
        cookie_echoed: probe.cookie == cookie,
        misses_replies: probe.replies_lost,
        in_use: probe.in_use,
        wants_tunnel: probe.wants_tunnel,
        has_udp: probe.has_udp,
        idle_interval_s: probe.idle_interval_s,
    })
}

fn sender(tables: &ForwardingTables, probe: &Probe) -> Option<(SourceClass, [u8; 32])> {
    match probe.scope {
        ProbeScope::Workload if probe.cluster == tables.cluster => {
            let workload = WorkloadId(probe.sender);
            let key = probe::workload_key(tables.probe_key(probe.epoch_bits)?, workload);
            Some((SourceClass::Workload(workload), key))
        }
        ProbeScope::Sibling if probe.cluster == tables.cluster => {
            let node = NodeId(probe.sender);
            Some((
                SourceClass::Sibling(node),
                probe::gateway_key(tables.probe_key(probe.epoch_bits)?, node),
            ))
        }
        ProbeScope::Link => {
            let (cluster, node) = (probe.cluster, NodeId(probe.sender));
            let (key, nodes) = tables.link_keys.get(&cluster)?;
            nodes
                .contains(&node)
                .then(|| (SourceClass::Link(cluster, node), probe::link_key(key, cluster, node)))
        }
        _ => None,
    }
}

fn cookie(secret: &[u8; 32], from: SocketAddr, probe: &Probe) -> [u8; 16] {
    let ip = match from.ip().to_canonical() {
        std::net::IpAddr::V4(v4) => v4.to_ipv6_mapped().octets(),
        std::net::IpAddr::V6(v6) => v6.octets(),
    };
    let scope =
        [u8::from(probe.scope == ProbeScope::Workload), u8::from(probe.scope == ProbeScope::Link)];
    let parts: [&[u8]; 5] = [
        &ip,
        &from.port().to_be_bytes(),
        &probe.sender.to_be_bytes(),
        &probe.cluster.get().to_be_bytes(),
        &scope,
    ];
    let mut cookie = [0; 16];
    cookie.copy_from_slice(&mac_tag(secret, &parts)[..16]);
    cookie
}

/// Measures the probe reply rate and requests a probe interval that keeps replies under 5 % of a
/// core.
pub(super) struct ProbeThrottle {
    window_start_ms: u64,
    replies: u64,
    requested_interval_ms: u64,
}

impl ProbeThrottle {
    /// 5 % of a core at 3 microseconds per reply.
    const MAX_REPLIES_PER_SECOND: u64 = 16_000;
    const MIN_INTERVAL_MS: u64 = 20;
    const MAX_INTERVAL_MS: u64 = 500;

    pub(super) fn new() -> Self {
        Self { window_start_ms: 0, replies: 0, requested_interval_ms: Self::MIN_INTERVAL_MS }
    }

    /// The probe interval to request, in milliseconds; 0 lets the sender choose.
    pub(super) fn interval(&self) -> u32 {
        if self.requested_interval_ms <= Self::MIN_INTERVAL_MS {
            0
        } else {
            u32::try_from(self.requested_interval_ms).unwrap_or(0)
        }
    }

    /// Counts a reply. Call this only for known senders with a validated address, so that nobody
    /// else can slow down probing.
    pub(super) fn record_reply(&mut self, now_ms: u64) {
        self.replies += 1;
        let elapsed = now_ms.saturating_sub(self.window_start_ms);
        if elapsed >= 1000 {
            let rate = self.replies * 1000 / elapsed;
            self.requested_interval_ms = (self.requested_interval_ms * rate
                / Self::MAX_REPLIES_PER_SECOND)
                .clamp(Self::MIN_INTERVAL_MS, Self::MAX_INTERVAL_MS);
            (self.window_start_ms, self.replies) = (now_ms, 0);
        }
    }
}

/// One thread's path to a target.
struct ProbedPath {
    target: Arc<ForwardTarget>,
    state: PathState,
    size: SizeCheck,
    /// Whether the path is UDP, and the gateway answers padded probes.
    checks_size: bool,
}

/// Pads a probe or a reply to full size.
pub(super) fn padded(probe: &[u8; PROBE_LEN]) -> [u8; PADDED_PROBE_LEN] {
    let mut datagram = [0; PADDED_PROBE_LEN];
    datagram[..PROBE_LEN].copy_from_slice(probe);
    datagram
}

/// Probes other gateways for one thread.
pub(super) struct GatewayProber {
    port: usize,
    shared: Arc<ForwarderShared>,
    /// By gateway, its address and the local listener.
    states: FxHashMap<(SourceClass, SocketAddr, usize), ProbedPath>,
}

impl GatewayProber {
    pub(super) fn new(port: usize, shared: Arc<ForwarderShared>) -> Self {
        Self { port, shared, states: FxHashMap::default() }
    }

    /// Updates the probed targets after a table change.
    pub(super) fn sync_targets(&mut self, tables: &ForwardingTables) {
        let is_gone =
            |target: &Arc<ForwardTarget>| !tables.targets.iter().any(|t| Arc::ptr_eq(t, target));
        for (_, ProbedPath { target, state, .. }) in
            self.states.extract_if(|_, path| is_gone(&path.target))
        {
            // a tunnel that closes is removed before it can miss a probe
            if is_tunnel_addr(target.addr) && state.is_alive() {
                self.shared.failovers.fetch_add(1, Relaxed);
            }
        }
        for target in tables.targets.iter().filter(|target| target.is_probed_by(self.port)) {
            let timing = if is_tunnel_addr(target.addr) {
                ProbeTiming::over_tcp()
            } else {
                ProbeTiming::between_gateways()
            };
            let fresh = || ProbedPath {
                target: target.clone(),
                state: PathState::new(timing),
                size: SizeCheck::default(),
                checks_size: false,
            };
            self.states.entry((target.class, target.addr, target.listener)).or_insert_with(fresh);
        }
    }

    /// Sends due probes and counts missed ones. Returns the time until the next call.
    pub(super) fn run(
        &mut self,
        tables: &ForwardingTables,
        send: impl Fn(&[u8], &ForwardTarget),
        now: Instant,
        now_ms: u64,
        counts: &mut BatchCounters,
    ) -> Duration {
        let mut wait = Duration::from_millis(50);
        for ProbedPath { target, state, size, checks_size } in self.states.values_mut() {
            let Some(path) = target.ports.get(self.port) else { continue };
            let idle_ms = now_ms.saturating_sub(path.last_sent_ms.load(Relaxed));
            let in_use = idle_ms < IN_USE_MS || path.watched.load(Relaxed);
            let has_failed = state.on_timeout(now).is_some();
            let fitted = !size.has_failed();
            let small = state
                .srtt()
                .zip(state.last_answer())
                .filter(|_| *checks_size && (state.is_alive() || state.is_draining()));
            let small = small.map(|(rtt, last_answer)| SmallProbeResults {
                rtt,
                last_answer,
                in_use: idle_ms < IN_USE_MS,
                is_lossy: state.is_lossy(),
            });
            if let Some(seq) = size.poll(now, small) {
                counts.probes_sent += 1;
                path.packets.fetch_add(1, Relaxed);
                send(&padded(&encode_probe(tables, target, seq, state, in_use)), target);
            }
            let is_interrupted = target.update(self.port, state, size, now);
            if (has_failed || is_interrupted || fitted && size.has_failed())
                && idle_ms < RECENT_USE_MS
            {
                self.shared.failovers.fetch_add(1, Relaxed);
            }
            path.missed.store(state.missed(), Relaxed);
            if let Some(seq) = state.poll_probe(now, in_use) {
                counts.probes_sent += 1;
                report(
                    &self.shared,
                    target,
                    self.port,
                    now,
                    seq,
                    PathEventKind::Probe(path.sent()),
                );
                send(&encode_probe(tables, target, seq, state, in_use), target);
            }
            let interrupted_at = state.interrupted_at().filter(|at| *at > now);
            let due = [state.next_due(in_use), state.next_timeout(), interrupted_at];
            if let Some(due) = due.into_iter().flatten().min() {
                wait = wait.min(due.saturating_duration_since(now));
            }
        }
        wait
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
        let from_target = |ProbedPath { target, .. }: &&mut ProbedPath| {
            (target.addr, target.listener) == (from, listener)
                && target.node().0 == answer.responder
                && probe::verify(datagram, &target.key)
        };
        let Some(ProbedPath { target, state, size, checks_size }) =
            self.states.values_mut().find(from_target)
        else {
            let responder = NodeId(answer.responder);
            return self.reassign_tunnel(from, responder, datagram).ok_or(DropReason::BadProbe);
        };
        if length == PADDED_PROBE_LEN {
            size.on_answer(answer.seq);
            return Ok(());
        }
        if let Some(arrivals) = answer.arrivals {
            report(
                &self.shared,
                target,
                self.port,
                now,
                answer.seq,
                PathEventKind::Reply(arrivals),
            );
        }
        *checks_size = answer.accepts_padding && !is_tunnel_addr(from);
        if !*checks_size {
            *size = SizeCheck::default();
        }
        let change =
            state.on_answer(now, answer.seq, answer.state, answer.interval_ms, answer.cookie);
        if let Some(path) = target.ports.get(self.port) {
            target.update(self.port, state, size, now);
            if change == Some(PathTransition::Alive) && !path.avoided.load(Relaxed) {
                self.shared.failovers.fetch_add(1, Relaxed);
            }
            let srtt =
                state.srtt().map_or(0, |srtt| u32::try_from(srtt.as_micros()).unwrap_or(u32::MAX));
            path.srtt_us.store(srtt, Relaxed);
        }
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
        let cluster = dialed.cluster().filter(|_| probe::verify(reply, &dialed.key))?;
        let (class, arrival) = (SourceClass::Link(cluster, responder), ProbeArrival::default());
        if !tunnels().any(|path| path.target.class == class && path.state.is_alive()) {
            // if the queue is full, the next reply retries
            let _ = self.shared.admissions.try_send(SourceAdmission { addr, class, arrival });
        }
        Some(())
    }
}

/// Passes a probe or reply on to path selection, if `target` is in a linked cluster.
fn report(
    shared: &ForwarderShared,
    target: &ForwardTarget,
    port: usize,
    at: Instant,
    seq: u64,
    kind: PathEventKind,
) {
    if let Some(cluster) = target.cluster() {
        let path = target.path_id(port);
        _ = shared.path_events.try_send(PathEvent { cluster, path, at, seq, kind });
    }
}

fn encode_probe(
    tables: &ForwardingTables,
    target: &ForwardTarget,
    seq: u64,
    state: &PathState,
    in_use: bool,
) -> [u8; PROBE_LEN] {
    let probe = Probe {
        scope: if target.cluster().is_some() { ProbeScope::Link } else { ProbeScope::Sibling },
        epoch_bits: target.epoch_bits,
        cluster: tables.cluster,
        sender: tables.node.0,
        seq,
        cookie: state.cookie(),
        in_use,
        replies_lost: state.is_unanswered(),
        offers_return_path: target.cluster().is_some() && target.is_listener(),
        // this gateway can dial only a listener
        wants_tunnel: !target.is_listener() && target.wants_tunnel.load(Relaxed),
        has_udp: target.has_udp.load(Relaxed),
        idle_interval_s: 0,
    };
    probe.encode(&target.key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_linked_cluster_may_probe_as_its_known_gateways_only() {
        use super::super::source::SourceLimits;
        use super::super::tables::{ForwarderInputs, ForwarderParams, LinkRoute};
        use causeway_model::ClusterId;
        let [own, peer] = [1, 2].map(|id| ClusterId::new(id).unwrap());
        let fixed = ForwarderParams {
            cluster: own,
            node: NodeId(1),
            ports: 1,
            limits: SourceLimits::default(),
        };
        let mut inputs = ForwarderInputs::new(&fixed);
        let nodes = [NodeId(7)].into_iter().collect();
        let link = LinkRoute { key: [5; 32], gateways: Vec::new(), nodes };
        inputs.set_gateways([(peer, link)].into_iter().collect(), FxHashMap::default());
        let tables = ForwardingTables::build(&fixed, &inputs, None);
        let from = "127.0.0.1:9".parse().unwrap();
        let probe = |node: u64, cookie| {
            let scope = ProbeScope::Link;
            let probe = Probe {
                scope,
                epoch_bits: 0,
                cluster: peer,
                sender: node,
                seq: 1,
                cookie,
                in_use: true,
                replies_lost: false,
                offers_return_path: false,
                wants_tunnel: false,
                has_udp: false,
                idle_interval_s: 0,
            };
            probe.encode(&probe::link_key(&[5; 32], peer, NodeId(node)))
        };
        let first =
            verify_probe(&tables, &[3; 32], &probe(7, [0; 16]), from, ResponderStatus::default())
                .unwrap();
        assert!(!first.cookie_echoed, "nobody is admitted before the cookie came back");
        let answer = first.reply;
        assert_eq!(answer.state, ResponderState::NotReady);
        let second = verify_probe(
            &tables,
            &[3; 32],
            &probe(7, answer.cookie),
            from,
            ResponderStatus::default(),
        )
        .unwrap();
        assert!(second.cookie_echoed);
        let elsewhere = verify_probe(
            &tables,
            &[3; 32],
            &probe(7, answer.cookie),
            "127.0.0.1:10".parse().unwrap(),
            ResponderStatus::default(),
        )
        .unwrap();
        assert!(!elsewhere.cookie_echoed, "a cookie is worth nothing from another address");
        assert!(
            verify_probe(&tables, &[3; 32], &probe(8, [0; 16]), from, ResponderStatus::default())
                .is_none(),
            "no such gateway"
        );
        let mut forged = probe(7, answer.cookie);
        forged[20] ^= 1;
        assert!(
            verify_probe(&tables, &[3; 32], &forged, from, ResponderStatus::default()).is_none(),
            "a tag that is wrong"
        );
    }

    #[test]
    fn the_probe_interval_adapts_to_load() {
        let mut pace = ProbeThrottle::new();
        let mut asked = 0;
        for i in 0..64_000u64 {
            pace.record_reply(i / 32);
            asked = pace.interval();
        }
        assert!((35..=45).contains(&asked), "32,000 a second are twice the limit: {asked}");
        for i in 0..100u64 {
            pace.record_reply(3000 + i * 100);
            asked = pace.interval();
        }
        assert_eq!(asked, 0);
    }
}
