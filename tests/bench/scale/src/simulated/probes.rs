//! The probes of all simulated sidecars, to every gateway and at the rate of an idle sidecar.

use super::socket::{MultiAddressSocket, SimulatedPath};
use causeway_model::ClusterId;
use causeway_transport::IDLE_PROBE_INTERVAL;
use causeway_wire::control::Attached;
use causeway_wire::probe::{Probe, ProbeReply, ProbeScope};
use std::time::{Duration, Instant};

/// An unanswered probe is repeated at this interval, at which each sidecar is also checked.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The interval for a gateway that has not responded to that many probes.
const SILENT_INTERVAL: Duration = Duration::from_millis(500);
const MAX_RETRIES: u64 = 7;
/// The sidecars are checked in this many groups.
const GROUPS: u32 = 10;

#[derive(Clone)]
struct ProbedGateway {
    probe: Probe,
    sent_at: Option<Instant>,
    /// The probes since the last reply.
    unanswered: u64,
    is_admitted: bool,
}

impl ProbedGateway {
    fn is_due(&self, now: Instant) -> bool {
        let interval = match self.unanswered {
            0 if self.is_admitted => IDLE_PROBE_INTERVAL,
            0..=MAX_RETRIES => RETRY_INTERVAL,
            _ => SILENT_INTERVAL,
        };
        self.sent_at.is_none_or(|at| at + interval <= now + RETRY_INTERVAL / 2)
    }
}

struct ProbingHost {
    key: [u8; 32],
    gateways: Vec<ProbedGateway>,
}

pub(super) struct SimulatedProbes {
    hosts: Vec<Option<ProbingHost>>,
    /// When each gateway got the first probe since its last reply to anyone.
    unanswered_since: Vec<Option<Instant>>,
    next_group: usize,
    next_group_at: Instant,
}

impl SimulatedProbes {
    pub(super) fn new(gateways: usize) -> Self {
        let unanswered_since = vec![None; gateways];
        Self { hosts: Vec::new(), unanswered_since, next_group: 0, next_group_at: Instant::now() }
    }

    pub(super) fn new_host(&mut self) -> usize {
        self.hosts.push(None);
        self.hosts.len() - 1
    }

    pub(super) fn start(&mut self, host: usize, cluster: ClusterId, attached: &Attached) {
        let probe = Probe {
            scope: ProbeScope::Workload,
            epoch_bits: attached.probe_key.epoch.low_bits(),
            cluster,
            sender: attached.workload.0,
            seq: 0,
            cookie: [0; 16],
            in_use: false,
            replies_lost: false,
            offers_return_path: false,
            wants_tunnel: false,
            has_udp: false,
            idle_interval_s: IDLE_PROBE_INTERVAL.as_secs().try_into().unwrap(),
        };
        let gateway = ProbedGateway { probe, sent_at: None, unanswered: 0, is_admitted: false };
        let gateways = vec![gateway; self.unanswered_since.len()];
        self.hosts[host] = Some(ProbingHost { key: attached.probe_key.key, gateways });
    }

    pub(super) fn stop(&mut self, host: usize) {
        self.hosts[host] = None;
    }

    pub(super) fn is_admitted(&self, path: SimulatedPath) -> Option<bool> {
        Some(self.hosts[path.host].as_ref()?.gateways[path.gateway].is_admitted)
    }

    pub(super) fn silence(&self, gateway: usize, now: Instant) -> Duration {
        self.unanswered_since[gateway].map_or(Duration::ZERO, |since| now - since)
    }

    /// Sends the probes of the next group. Returns `false` if it is too early.
    pub(super) fn send_group(&mut self, socket: &MultiAddressSocket, now: Instant) -> bool {
        if now < self.next_group_at {
            return false;
        }
        for (gateway, unanswered_since) in self.unanswered_since.iter_mut().enumerate() {
            let group = self.hosts.iter_mut().enumerate().skip(self.next_group);
            for (host, probing) in group.step_by(GROUPS as usize) {
                let Some(ProbingHost { key, gateways }) = probing else { continue };
                let probed = &mut gateways[gateway];
                if probed.is_due(now) {
                    probed.probe.seq += 1;
                    (probed.sent_at, probed.unanswered) = (Some(now), probed.unanswered + 1);
                    socket.send(SimulatedPath { host, gateway }, &probed.probe.encode(key));
                    unanswered_since.get_or_insert(now);
                }
            }
        }
        self.next_group = (self.next_group + 1) % GROUPS as usize;
        self.next_group_at += RETRY_INTERVAL / GROUPS;
        true
    }

    /// Returns `false` if `datagram` is not a reply.
    pub(super) fn handle_reply(&mut self, path: SimulatedPath, datagram: &[u8]) -> bool {
        let Some(reply) = datagram.try_into().ok().and_then(ProbeReply::decode) else {
            return false;
        };
        self.unanswered_since[path.gateway] = None;
        if let Some(Some(host)) = self.hosts.get_mut(path.host) {
            let probed = &mut host.gateways[path.gateway];
            probed.is_admitted = probed.probe.cookie == reply.cookie;
            (probed.probe.cookie, probed.unanswered) = (reply.cookie, 0);
        }
        true
    }
}
