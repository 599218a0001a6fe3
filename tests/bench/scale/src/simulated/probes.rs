//! The probes of all simulated sidecars, to every gateway and at the rate of an idle sidecar.

use super::socket::{MultiAddressSocket, SimulatedPath};
use causeway_model::ClusterId;
use causeway_transport::IDLE_PROBE_INTERVAL;
use causeway_wire::control::Attached;
use causeway_wire::probe::{Probe, ProbeReply, ProbeScope};
use std::time::{Duration, Instant};

/// An unanswered probe is repeated at this interval, which is the length of a round.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// An idle sidecar notices a dead gateway after at most this time.
const DEAD_AFTER: Duration = Duration::from_millis(1300);
/// The sidecars are checked in this many groups.
const GROUPS: u32 = 10;

#[derive(Clone)]
struct ProbedGateway {
    probe: Probe,
    /// The round of the last probe.
    sent_in: u32,
    is_admitted: bool,
}

struct ProbingHost {
    key: [u8; 32],
    gateways: Vec<ProbedGateway>,
}

pub(super) struct SimulatedProbes {
    hosts: Vec<Option<ProbingHost>>,
    /// By gateway and host: the round of the next probe. Separate, so that checks read little.
    due_in: Vec<Vec<u32>>,
    round: u32,
    /// When each gateway got the first probe since its last reply to anyone.
    unanswered_since: Vec<Option<Instant>>,
    next_group: usize,
    next_group_at: Instant,
}

impl SimulatedProbes {
    pub(super) fn new(gateways: usize) -> Self {
        let unanswered_since = vec![None; gateways];
        let due_in = vec![Vec::new(); gateways];
        Self {
            hosts: Vec::new(),
            due_in,
            round: 0,
            unanswered_since,
            next_group: 0,
            next_group_at: Instant::now(),
        }
    }

    pub(super) fn new_host(&mut self) -> usize {
        self.hosts.push(None);
        self.due_in.iter_mut().for_each(|hosts| hosts.push(0));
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
        let gateway = ProbedGateway { probe, sent_in: 0, is_admitted: false };
        let gateways = vec![gateway; self.unanswered_since.len()];
        self.hosts[host] = Some(ProbingHost { key: attached.probe_key.key, gateways });
    }

    pub(super) fn stop(&mut self, host: usize) {
        self.hosts[host] = None;
    }

    pub(super) fn is_admitted(&self, path: SimulatedPath) -> Option<bool> {
        Some(self.hosts[path.host].as_ref()?.gateways[path.gateway].is_admitted)
    }

    pub(super) fn is_dead(&self, gateway: usize, now: Instant) -> bool {
        self.unanswered_since[gateway].is_some_and(|since| now >= since + DEAD_AFTER)
    }

    /// Sends the probes of the next group. Returns `false` if it is too early.
    pub(super) fn send_group(&mut self, socket: &MultiAddressSocket, now: Instant) -> bool {
        if now < self.next_group_at {
            return false;
        }
        for (gateway, due_in) in self.due_in.iter().enumerate() {
            // Real sidecars go on, but not on the cores of the other gateways.
            if self.is_dead(gateway, now) {
                continue;
            }
            let group = due_in.iter().enumerate().skip(self.next_group).step_by(GROUPS as usize);
            for (host, _) in group.filter(|(_, due_in)| **due_in <= self.round) {
                let Some(ProbingHost { key, gateways }) = &mut self.hosts[host] else { continue };
                let probed = &mut gateways[gateway];
                (probed.probe.seq, probed.sent_in) = (probed.probe.seq + 1, self.round);
                socket.send(SimulatedPath { host, gateway }, &probed.probe.encode(key));
                self.unanswered_since[gateway].get_or_insert(now);
            }
        }
        self.next_group = (self.next_group + 1) % GROUPS as usize;
        self.round += u32::from(self.next_group == 0);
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
            probed.probe.cookie = reply.cookie;
            if probed.is_admitted {
                let rounds = IDLE_PROBE_INTERVAL.as_millis() / RETRY_INTERVAL.as_millis();
                self.due_in[path.gateway][path.host] =
                    probed.sent_in + u32::try_from(rounds).unwrap();
            }
        }
        true
    }
}
