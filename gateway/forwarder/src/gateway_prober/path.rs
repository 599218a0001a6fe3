//! The probes on one thread's path to another gateway.
//!
//! They are sent every 10 ms while the path has traffic, or every 40 ms if it is congested, twice a
//! second while its link is active, and every 5 s while the link is idle.

use super::burst::PacketBurst;
use crate::activity::IDLE_PROBE_SECS;
use crate::gateway_paths::{ForwardTarget, IN_USE_MS, PortPath};
use crate::path_measurement::{PathEvent, PathEventKind};
use crate::probing::{RECENT_USE_MS, padded};
use crate::shared::ForwarderShared;
use crate::size_check::{SizeCheck, SmallProbeResults};
use crate::tables::ForwardingTables;
use causeway_model::ClusterId;
use causeway_transport::path_liveness::{PathState, PathTransition, ProbeTiming};
use causeway_transport::tunnel::is_tunnel_addr;
use causeway_wire::probe::{PADDED_PROBE_LEN, PROBE_LEN, Probe, ProbeReply, ProbeScope};
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Relaxed};
use std::time::{Duration, Instant};

/// The idle interval in a tunnel, which closes after 5 s of silence.
const IDLE_TUNNEL_SECS: u8 = 2;
/// Added to the timeout of idle probes, so that a short stall does not make all links active.
const IDLE_GRACE: Duration = Duration::from_millis(300);
/// How often a path is polled while its state depends on more than its probes' deadlines.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct ProbedPath {
    pub(super) target: Arc<ForwardTarget>,
    pub(super) state: PathState,
    port: usize,
    size: SizeCheck,
    burst: PacketBurst,
    /// Whether the path is UDP, and the gateway answers padded probes.
    checks_size: bool,
    /// Whether the last reply has accepted the announced interval.
    accepts_idle: bool,
    /// The time from the last probe to the next, if it has announced the idle interval.
    idle_pause: Option<Duration>,
    /// When a probe last ended such a pause, before which no replies were expected.
    resumed_at: Option<Instant>,
    /// After a reported failover, sidecars send a few packets on every link. An overloaded gateway
    /// would take their delay for the next failure, again and again.
    tolerates_delay: bool,
    last_seq: u64,
    due: Option<Instant>,
}

impl ProbedPath {
    /// `port` must be one of the target's.
    pub(super) fn new(target: Arc<ForwardTarget>, port: usize) -> Self {
        let timing = if is_tunnel_addr(target.addr) {
            ProbeTiming::over_tcp()
        } else {
            ProbeTiming::between_gateways()
        };
        Self {
            target,
            state: PathState::new(timing),
            port,
            size: SizeCheck::default(),
            burst: PacketBurst::default(),
            checks_size: false,
            accepts_idle: false,
            idle_pause: None,
            resumed_at: None,
            tolerates_delay: false,
            last_seq: 0,
            due: None,
        }
    }

    fn path(&self) -> &PortPath {
        &self.target.ports[self.port]
    }

    pub(super) fn on_wakeup(&mut self) {
        if !self.path().sleeping.load(Relaxed) {
            self.due = None;
        }
    }

    /// Sends due probes and counts missed ones. Returns the time of the next call.
    pub(super) fn poll(
        &mut self,
        shared: &ForwarderShared,
        tables: &ForwardingTables,
        now: Instant,
        send: &mut impl FnMut(&[u8], &ForwardTarget),
    ) -> Instant {
        if let Some(due) = self.due.filter(|due| now < *due) {
            return due;
        }
        // before reading the counts, so that no packet is missed
        self.path().sleeping.swap(true, AcqRel);
        let now_ms = shared.millis(now);
        let unused_ms = now_ms.saturating_sub(self.path().last_sent_ms.load(Relaxed));
        self.observe_traffic(shared, tables, unused_ms, now_ms);
        let is_idle = self.target.cluster().is_some_and(|to| tables.is_idle(to, now_ms));
        let may_wait = is_idle && !self.is_in_use() || self.tolerates_delay;
        let grace = if may_wait { IDLE_GRACE } else { Duration::ZERO };
        let has_failed = self.state.on_timeout(now.checked_sub(grace).unwrap_or(now)).is_some();
        let fitted = !self.size.has_failed();
        if let Some(seq) = self.size.poll(now, self.small_probe_results()) {
            self.path().packets.fetch_add(1, Relaxed);
            send(&padded(&self.encode(tables, seq, is_idle)), &self.target);
        }
        let is_interrupted = self.publish(shared, now);
        if (has_failed || is_interrupted || fitted && self.size.has_failed())
            && unused_ms < RECENT_USE_MS
        {
            shared.record_failover();
        }
        self.set_interval(tables, is_idle);
        let was_paused = self.idle_pause.is_some() && !self.state.is_awaiting_answer();
        if let Some(seq) = self.state.poll_probe(now, self.is_in_use()) {
            self.report(shared, now, seq, PathEventKind::Probe(self.path().sent()));
            send(&self.encode(tables, seq, is_idle), &self.target);
            self.resumed_at = was_paused.then_some(now).or(self.resumed_at);
            (self.last_seq, self.idle_pause) = (seq, is_idle.then(|| self.next_pause(now_ms)));
            self.set_interval(tables, is_idle);
        }
        let due = self.next_due(now, unused_ms, grace);
        *self.due.insert(due)
    }

    fn observe_traffic(
        &mut self,
        shared: &ForwarderShared,
        tables: &ForwardingTables,
        unused_ms: u64,
        now_ms: u64,
    ) {
        let sent = self.path().sent();
        if unused_ms < IN_USE_MS {
            self.burst.on_sent(sent, self.last_seq + 1);
        } else {
            self.burst.on_pause(sent);
        }
        if self.burst.is_traffic() {
            self.path().sleeping.store(false, Relaxed);
        }
        let Some(cluster) = self.target.cluster() else { return };
        if self.burst.is_long() {
            tables.activity.get(&cluster).inspect(|link| _ = link.long_burst.record(now_ms));
        }
        self.tolerates_delay = shared.defers_link(cluster);
        if self.has_traffic() {
            shared.record_link_traffic(cluster, now_ms);
        }
        if sent.traffic > 0 {
            tables.record_use(cluster);
        }
    }

    fn has_traffic(&self) -> bool {
        self.burst.is_traffic() && !self.tolerates_delay
    }

    fn is_in_use(&self) -> bool {
        let needs_check = self.burst.is_unconfirmed()
            && !(self.tolerates_delay && self.state.is_awaiting_answer());
        self.has_traffic() || needs_check || self.path().watched.load(Relaxed)
    }

    fn responds(&self) -> bool {
        self.state.is_alive() || self.state.is_draining()
    }

    fn small_probe_results(&self) -> Option<SmallProbeResults> {
        (self.checks_size && self.responds()).then_some(SmallProbeResults {
            rtt: self.state.srtt()?,
            last_answer: self.state.last_answer()?,
            in_use: self.has_traffic(),
            is_lossy: self.state.is_lossy(),
        })
    }

    /// A link that has no live path keeps the usual interval, so that it recovers quickly.
    fn set_interval(&mut self, tables: &ForwardingTables, is_idle: bool) {
        let may_pause = || {
            let all = self.target.cluster().and_then(|cluster| tables.links.get(&cluster));
            (self.accepts_idle && self.state.is_alive() || !self.responds())
                && all.is_some_and(|all| all.iter().any(|target| target.is_alive()))
        };
        let pause = match self.idle_pause {
            Some(pause) if is_idle && may_pause() => pause,
            _ => ProbeTiming::default().slow,
        };
        self.state.set_slow(pause);
        self.state.set_min_interval(self.path().min_probe_interval());
    }

    fn idle_secs(&self) -> u8 {
        if self.path().over_tcp { IDLE_TUNNEL_SECS } else { IDLE_PROBE_SECS }
    }

    /// Idle probes leave at whole seconds, so that many links share a wake-up.
    fn next_pause(&self, now_ms: u64) -> Duration {
        let interval = u64::from(self.idle_secs()) * 1000;
        let phase = u64::from(self.target.cluster().map_or(0, ClusterId::get)) * 1000;
        Duration::from_millis(interval - (now_ms + phase) % interval)
    }

    fn next_due(&self, now: Instant, unused_ms: u64, grace: Duration) -> Instant {
        let is_changing = self.size.is_pending()
            || self.target.is_interrupted()
            || self.path().overdue.load(Relaxed);
        let deadlines = [
            self.state.next_timeout().map(|at| at + grace),
            self.state.interrupted_at().filter(|at| *at > now),
            is_changing.then(|| now + POLL_INTERVAL),
            (unused_ms < IN_USE_MS).then(|| now + Duration::from_millis(IN_USE_MS - unused_ms)),
        ];
        let probe = self.state.next_due(self.is_in_use()).unwrap_or(now);
        deadlines.into_iter().flatten().fold(probe, Instant::min)
    }

    /// Shares the path's state with other threads. Returns whether an interruption has begun.
    fn publish(&self, shared: &ForwarderShared, now: Instant) -> bool {
        let path = self.path();
        let liveness =
            || [&path.alive, &path.draining, &path.too_small].map(|flag| flag.load(Relaxed));
        let before = liveness();
        let since = self.state.last_answer().max(self.resumed_at);
        let silence = since.map_or(Duration::MAX, |at| now.saturating_duration_since(at));
        let now =
            if self.tolerates_delay { now.checked_sub(IDLE_GRACE).unwrap_or(now) } else { now };
        let is_interrupted = self.target.update(self.port, &self.state, &self.size, silence, now);
        path.missed.store(self.state.missed(), Relaxed);
        if is_interrupted || liveness() != before {
            shared.record_path_change(self.target.cluster());
        }
        is_interrupted
    }

    /// Handles a verified reply that arrived in a datagram of `length` bytes.
    pub(super) fn on_reply(
        &mut self,
        shared: &ForwarderShared,
        now: Instant,
        reply: &ProbeReply,
        length: usize,
    ) {
        self.due = None;
        if length == PADDED_PROBE_LEN {
            return self.size.on_answer(reply.seq);
        }
        if let Some(arrivals) = reply.arrivals {
            self.report(shared, now, reply.seq, PathEventKind::Reply(arrivals));
        }
        self.burst.on_reply(reply.seq);
        self.accepts_idle = reply.accepts_idle_interval;
        self.checks_size = reply.accepts_padding && !self.path().over_tcp;
        if !self.checks_size {
            self.size = SizeCheck::default();
        }
        let change =
            self.state.on_answer(now, reply.seq, reply.state, reply.interval_ms, reply.cookie);
        let micros = |srtt: Duration| u32::try_from(srtt.as_micros()).unwrap_or(u32::MAX);
        self.path().srtt_us.store(self.state.srtt().map_or(0, micros), Relaxed);
        let is_late = self.path().interrupted.load(Relaxed) && !self.state.is_lossy();
        if is_late && let Some(cluster) = self.target.cluster() {
            shared.overload.record_late_reply(shared.millis(now), cluster);
        }
        self.publish(shared, now);
        // no connection waits for a link that none has used
        if change == Some(PathTransition::Alive)
            && !self.path().avoided.load(Relaxed)
            && self.target.cluster().is_none_or(|cluster| shared.tables.load().was_used(cluster))
        {
            shared.record_failover();
        }
    }

    /// Passes a probe or reply on to path selection, if the target is in a linked cluster.
    fn report(&self, shared: &ForwarderShared, at: Instant, seq: u64, kind: PathEventKind) {
        if let Some(cluster) = self.target.cluster() {
            let path = self.target.path_id(self.port);
            _ = shared.path_events.try_send(PathEvent { cluster, path, at, seq, kind });
        }
    }

    fn encode(&self, tables: &ForwardingTables, seq: u64, is_idle: bool) -> [u8; PROBE_LEN] {
        let Self { target, state, .. } = self;
        let probe = Probe {
            scope: if target.cluster().is_some() { ProbeScope::Link } else { ProbeScope::Sibling },
            epoch_bits: target.epoch_bits,
            cluster: tables.cluster,
            sender: tables.node.0,
            seq,
            cookie: state.cookie(),
            in_use: self.is_in_use(),
            replies_lost: state.is_unanswered(),
            offers_return_path: target.cluster().is_some() && target.is_listener(),
            // this gateway can dial only a listener
            wants_tunnel: !target.is_listener() && target.wants_tunnel.load(Relaxed),
            has_udp: target.has_udp.load(Relaxed),
            idle_interval_s: if is_idle { self.idle_secs() } else { 0 },
        };
        probe.encode(&target.key)
    }
}
