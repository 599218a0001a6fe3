//! Tells active sidecars about a failover without waiting for their next probe: the last reply to
//! each is sent again with the new count of failovers.

use super::probing::RECENT_USE_MS;
use super::source::ProbeArrival;
use causeway_wire::probe::{PROBE_LEN, ProbeReply};
use rustc_hash::FxHashMap;
use std::net::SocketAddr;

/// The most sidecars that one thread notifies. The others learn from their next probe.
const MAX_SIDECARS: usize = 1024;

/// A probe reply to a sidecar that was sending traffic.
pub(super) struct SentProbeReply {
    pub(super) reply: ProbeReply,
    pub(super) key: [u8; 32],
    pub(super) arrival: ProbeArrival,
    pub(super) at_ms: u64,
}

/// The sidecars that one thread notifies.
#[derive(Default)]
pub(super) struct FailoverNotices {
    replies: FxHashMap<SocketAddr, SentProbeReply>,
    failovers: u8,
    expired_at_ms: u64,
}

impl FailoverNotices {
    /// Records a reply. The address must be validated.
    pub(super) fn record(&mut self, to: SocketAddr, sent: SentProbeReply) {
        if sent.at_ms >= self.expired_at_ms + RECENT_USE_MS {
            self.expired_at_ms = sent.at_ms;
            self.replies.retain(|_, old| old.at_ms + RECENT_USE_MS > sent.at_ms);
        }
        if self.replies.len() < MAX_SIDECARS || self.replies.contains_key(&to) {
            self.replies.insert(to, sent);
        }
    }

    /// If the count of `failovers` has changed, calls `send` with each notice, its destination and
    /// its listener. A probe causes at most one notice.
    pub(super) fn send_due(
        &mut self,
        failovers: u8,
        now_ms: u64,
        mut send: impl FnMut(&[u8; PROBE_LEN], SocketAddr, ProbeArrival),
    ) {
        if std::mem::replace(&mut self.failovers, failovers) == failovers {
            return;
        }
        for (to, SentProbeReply { reply, key, arrival, at_ms }) in self.replies.drain() {
            if reply.failovers != failovers && at_ms + RECENT_USE_MS > now_ms {
                send(&ProbeReply { failovers, ..reply }.encode(&key), to, arrival);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::probe::{ProbeScope, ResponderState, verify};

    const KEY: [u8; 32] = [9; 32];

    fn record(notices: &mut FailoverNotices, port: u16, at_ms: u64) {
        let reply = ProbeReply {
            scope: ProbeScope::Workload,
            state: ResponderState::Ready,
            interval_ms: 0,
            responder: 1,
            seq: 7,
            cookie: [1; 16],
            failovers: 0,
            accepts_padding: false,
            accepts_idle_interval: false,
            arrivals: None,
        };
        notices.record(
            ([127, 0, 0, 1], port).into(),
            SentProbeReply { reply, key: KEY, arrival: ProbeArrival::default(), at_ms },
        );
    }

    fn notified(notices: &mut FailoverNotices, failovers: u8, now_ms: u64) -> Vec<u16> {
        let mut ports = Vec::new();
        notices.send_due(failovers, now_ms, |notice, to, _| {
            assert!(verify(notice, &KEY));
            assert_eq!(ProbeReply::decode(notice).unwrap().failovers, failovers);
            ports.push(to.port());
        });
        ports
    }

    #[test]
    fn a_recently_active_sidecar_gets_one_notice() {
        let mut notices = FailoverNotices::default();
        for (port, at_ms) in [(1, 0), (2, 380), (2, 400)] {
            record(&mut notices, port, at_ms);
        }
        assert_eq!(notified(&mut notices, 0, 410), [0; 0]);
        assert_eq!(notified(&mut notices, 1, 510), [2]);
        assert_eq!(notified(&mut notices, 2, 520), [0; 0]);
    }

    #[test]
    fn the_sidecars_are_limited_and_idle_ones_make_room() {
        let mut notices = FailoverNotices::default();
        (1..=2000).for_each(|port| record(&mut notices, port, 0));
        assert_eq!(notices.replies.len(), MAX_SIDECARS);
        record(&mut notices, 3000, RECENT_USE_MS);
        assert_eq!(notified(&mut notices, 1, RECENT_USE_MS), [3000]);
    }
}
