//! Sends the padding of one link, and the probes of its detours.

use crate::activity::IDLE_PROBE_SECS;
use crate::gateway_paths::{GatewayPath, IN_USE_MS, LinkSockets};
use crate::path_measurement::{
    PADDING_LEN, PathEvent, PathEventKind, detour_flow, detour_id, padding_packet, probe_packet,
};
use crate::route::through_neighbor;
use crate::shared::ForwarderShared;
use crate::tables::{ForwardingTables, TransitDetour};
use causeway_model::{ClusterId, NodeId};
use causeway_paths::{LinkPathId, PathPlan};
use causeway_wire::envelope::EnvelopeScope;
use causeway_wire::probe::{Probe, ProbeScope};
use causeway_wire::{Cid, Envelope};
use rustc_hash::FxHashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The time between the probes of a detour that is watched or has traffic, and of another one
/// of an active link.
const FAST_INTERVAL: Duration = Duration::from_millis(20);
const SLOW_INTERVAL: Duration = Duration::from_secs(1);
const PADDING_INTERVAL: Duration = Duration::from_millis(2);
/// Padding that is more overdue than this is skipped, because a burst would overflow queues.
const MAX_BURST: Duration = Duration::from_millis(20);
/// So many packets are harmless at any rate, and let a gateway that is short of CPU time keep up.
const SMALL_BURST: u32 = 24;
/// More bytes than these in a tunnel would load the line long after the trial.
const MAX_BACKLOG: usize = 128 << 10;

#[derive(Default)]
pub(super) struct MeasurementSender {
    /// By neighbor: the number and the time of the last probe.
    probes: FxHashMap<ClusterId, (u64, Instant)>,
    next_padding: Option<Instant>,
}

/// Where the packets go.
struct MeasuredLink<'a> {
    shared: &'a ForwarderShared,
    sockets: &'a LinkSockets,
    tables: &'a ForwardingTables,
    cluster: ClusterId,
}

impl MeasurementSender {
    /// Returns the time until the next call.
    pub(super) fn send_due(
        &mut self,
        shared: &ForwarderShared,
        sockets: &LinkSockets,
        tables: &ForwardingTables,
        cluster: ClusterId,
        plan: &PathPlan,
    ) -> Duration {
        let link = MeasuredLink { shared, sockets, tables, cluster };
        let now = Instant::now();
        let detours = tables.detours_to(cluster);
        self.probes.retain(|via, _| detours.iter().any(|detour| detour.hop.next == *via));
        let intervals = detours.iter().map(|detour| self.probe(&link, detour, now));
        let wait = intervals.min().unwrap_or(Duration::MAX);
        let Some((path, rate)) = plan.padding else {
            self.next_padding = None;
            return wait;
        };
        let gap = Duration::from_nanos(PADDING_LEN as u64 * 1_000_000_000 / rate.max(1));
        let oldest = now.checked_sub(MAX_BURST.max(gap * SMALL_BURST)).unwrap_or(now);
        let mut next = self.next_padding.map_or(now, |next| next.max(oldest));
        while next <= now {
            link.send_padding(path);
            next += gap;
        }
        self.next_padding = Some(next);
        PADDING_INTERVAL
    }

    fn probe(&mut self, link: &MeasuredLink<'_>, detour: &TransitDetour, now: Instant) -> Duration {
        let idle_ms =
            link.shared.millis(now).saturating_sub(detour.path.last_sent_ms.load(Relaxed));
        let is_busy = idle_ms < IN_USE_MS || detour.path.watched.load(Relaxed);
        let interval = if is_busy {
            link.shared.record_path_change(Some(link.cluster));
            FAST_INTERVAL.max(detour.path.min_probe_interval())
        } else if link.tables.is_idle(link.cluster, link.shared.millis(now)) {
            Duration::from_secs(IDLE_PROBE_SECS.into())
        } else {
            SLOW_INTERVAL
        };
        let (seq, sent_at) = self.probes.entry(detour.hop.next).or_insert((0, now));
        if *seq == 0 || now >= *sent_at + interval {
            *seq += 1;
            *sent_at = now;
            link.send_probe(detour, *seq);
        }
        interval
    }
}

impl MeasuredLink<'_> {
    fn send_probe(&self, detour: &TransitDetour, seq: u64) {
        let Self { shared, tables, cluster, .. } = *self;
        let Some(key) = tables.own_link_key(cluster) else { return };
        let probe = Probe {
            scope: ProbeScope::Link,
            epoch_bits: 0,
            cluster: tables.cluster,
            sender: tables.node.0,
            seq,
            cookie: [0; 16],
            in_use: false,
            replies_lost: false,
            offers_return_path: false,
            wants_tunnel: false,
            has_udp: false,
            idle_interval_s: 0,
        };
        let path = detour_id(detour.hop.next);
        let kind = PathEventKind::Probe(detour.path.sent());
        _ = shared.path_events.try_send(PathEvent { cluster, path, at: Instant::now(), seq, kind });
        self.send_through(detour, |to| probe_packet(to, &probe.encode(&key)));
    }

    fn send_padding(&self, id: LinkPathId) {
        let mut detours = self.tables.detours_to(self.cluster).iter();
        if let Some(detour) = detours.find(|detour| detour_id(detour.hop.next) == id) {
            detour.path.packets.fetch_add(1, Relaxed);
            detour.path.padding.fetch_add(PADDING_LEN as u64, Relaxed);
            return self.send_through(detour, padding_packet);
        }
        let targets = self.tables.links.get(&self.cluster).into_iter().flatten();
        let mut paths = targets.flat_map(|target| {
            (0..target.ports.len()).map(move |port| GatewayPath { target, port })
        });
        if let Some(path) = paths.find(|path| path.target.path_id(path.port) == id)
            && self.shared.tunnels.backlog(path.target.addr) < MAX_BACKLOG
        {
            path.state().padding.fetch_add(PADDING_LEN as u64, Relaxed);
            let packet = padding_packet(&Cid::measurement(self.cluster, NodeId::ANY, 0));
            // a failed send shows up as loss
            _ = self.sockets.send_packet(&self.shared.tunnels, path, &packet);
        }
    }

    fn send_through(&self, detour: &TransitDetour, packet: impl FnOnce(&Cid) -> Vec<u8>) {
        let flow = detour_flow(self.tables.node, detour.hop.next);
        let to = Cid::measurement(self.cluster, NodeId::ANY, flow);
        if let Some(path) = through_neighbor(self.tables, &detour.hop, &to) {
            let envelope = Envelope::new(EnvelopeScope::Transit, self.tables.cluster).encode();
            let wrapped = [&envelope[..], &packet(&to)].concat();
            _ = self.sockets.send_packet(&self.shared.tunnels, path, &wrapped);
        }
    }
}
