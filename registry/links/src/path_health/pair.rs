//! Measurements between this gateway and one peer gateway.

use super::loss_window::LossWindow;
use super::{HEARTBEAT_INTERVAL, OVERDUE_AFTER, ReceiveStatus};
use causeway_wire::link::Heartbeat;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Number of heartbeat send times kept: more than can be in flight on any path.
const MAX_SENT: usize = 64;
/// A sequence number this far below the highest means that the peer restarted its count.
const RESTART_SEQ_GAP: u64 = 8;
/// Longer round-trip samples are discarded as bogus.
const MAX_RTT: Duration = Duration::from_secs(30);
/// From this loss on, heartbeats keep the short interval, which measures it better.
const NOTABLE_LOSS_PERCENT: u8 = 5;
/// The minimum time from a heartbeat to a reply: if the peer is idle too, and otherwise.
const MIN_REPLY_GAP: Duration = Duration::from_millis(100);
const ACTIVE_PEER_REPLY_GAP: Duration = Duration::from_millis(1050);

/// When the heartbeat after the next one is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeartbeatSchedule {
    Active,
    IdleUntil(Instant),
    /// In reply to one from the peer, so that it shares a packet with the acknowledgment.
    IdleReply,
}

/// Idle time, round-trip time and loss in both directions for one gateway pair.
///
/// The measurements span all of the pair's connections.
#[derive(Clone, Debug)]
pub struct PairHealth {
    /// When the latest connection opened.
    opened: Instant,
    /// The highest sequence number received, and when.
    last_received: Option<(u64, Instant)>,
    received: u64,
    seq: u64,
    due: Instant,
    sent_status: ReceiveStatus,
    sent: VecDeque<(u64, Instant)>,
    rtt: Option<Duration>,
    inbound: LossWindow,
    outbound: LossWindow,
    /// The idle time that the peer last reported.
    peer_idle: Option<Duration>,
    schedule: HeartbeatSchedule,
    /// When the last heartbeat was sent, if it announced the idle interval.
    idle_sent_at: Option<Instant>,
    /// Whether the peer's last heartbeat announced it.
    pub(super) has_idle_peer: bool,
    /// Whether the peer's release knows it.
    pub(super) accepts_idle: bool,
}

impl PairHealth {
    /// Starts measuring a pair whose first connection opened at `now`.
    pub fn new(now: Instant) -> Self {
        Self {
            opened: now,
            last_received: None,
            received: 0,
            seq: 0,
            due: now,
            sent_status: ReceiveStatus::Receiving,
            sent: VecDeque::new(),
            rtt: None,
            inbound: LossWindow::default(),
            outbound: LossWindow::default(),
            peer_idle: None,
            schedule: HeartbeatSchedule::Active,
            idle_sent_at: None,
            has_idle_peer: false,
            accepts_idle: false,
        }
    }

    /// Records a new connection, which proves that both directions work.
    pub fn handle_open(&mut self, now: Instant) {
        self.opened = now;
        self.due = now;
        self.accepts_idle = false;
        self.has_idle_peer = false;
    }

    /// The end of idleness takes effect at once.
    pub(super) fn set_schedule(&mut self, now: Instant, schedule: HeartbeatSchedule) {
        self.schedule = schedule;
        if schedule == HeartbeatSchedule::Active && self.idle_sent_at.is_some() {
            self.due = now;
        }
    }

    /// Whether the peer accepts the idle interval, and both directions work well.
    pub(super) fn may_idle(&self, now: Instant) -> bool {
        self.accepts_idle
            && self.peer_idle.is_some_and(|peer| peer.max(self.idle_time(now)) < OVERDUE_AFTER)
            && self.loss_in(now).max(self.loss_out(now)) < Some(NOTABLE_LOSS_PERCENT)
    }

    /// The part of a `silence` that indicates loss.
    fn unexpected(&self, silence: Duration) -> Duration {
        if self.accepts_idle && silence < OVERDUE_AFTER { Duration::ZERO } else { silence }
    }

    /// Handles a heartbeat. Returns false if it is late or a duplicate.
    pub fn handle_heartbeat(&mut self, now: Instant, heartbeat: &Heartbeat) -> bool {
        if let Some((highest, _)) = self.last_received {
            if highest.saturating_sub(heartbeat.seq) >= RESTART_SEQ_GAP {
                self.received = 0;
            } else if heartbeat.seq <= highest {
                return false;
            }
        }
        self.last_received = Some((heartbeat.seq, now));
        self.received += 1;
        self.inbound.push(now, heartbeat.seq, self.received);
        let ago = Duration::from_millis(u64::from(heartbeat.received_ago_ms));
        self.outbound.push(now, heartbeat.last_received_seq, heartbeat.received);
        self.peer_idle = Some(ago);
        self.sample_rtt(now, heartbeat.last_received_seq, ago);
        self.has_idle_peer = heartbeat.status == Heartbeat::IDLE;
        let gap = if self.has_idle_peer { MIN_REPLY_GAP } else { ACTIVE_PEER_REPLY_GAP };
        if self.schedule == HeartbeatSchedule::IdleReply
            && self.idle_sent_at.is_some_and(|at| now >= at + gap)
        {
            self.due = now;
        }
        true
    }

    fn sample_rtt(&mut self, now: Instant, echoed_seq: u64, ago: Duration) {
        let Some(at) = self.sent.iter().find(|(seq, _)| *seq == echoed_seq).map(|(_, at)| *at)
        else {
            return;
        };
        // use only the first echo of a heartbeat; later ages may refer to a new connection
        self.sent.retain(|(seq, _)| *seq > echoed_seq);
        let Some(sample) = now.saturating_duration_since(at).checked_sub(ago) else { return };
        if sample <= MAX_RTT {
            self.rtt = Some(self.rtt.map_or(sample, |rtt| (rtt * 7 + sample) / 8));
        }
    }

    /// The heartbeat that is due, if any. `status` is the local status for the incoming direction;
    /// `unix_ms` is the local clock.
    pub fn poll_heartbeat(
        &mut self,
        now: Instant,
        unix_ms: u64,
        status: ReceiveStatus,
    ) -> Option<Heartbeat> {
        if now < self.due && status == self.sent_status {
            return None;
        }
        self.due = match self.schedule {
            HeartbeatSchedule::Active => now + HEARTBEAT_INTERVAL,
            HeartbeatSchedule::IdleUntil(due) => due,
            HeartbeatSchedule::IdleReply => now + OVERDUE_AFTER,
        };
        self.idle_sent_at = (self.schedule != HeartbeatSchedule::Active).then_some(now);
        self.sent_status = status;
        self.seq += 1;
        if self.sent.len() >= MAX_SENT {
            self.sent.pop_front();
        }
        self.sent.push_back((self.seq, now));
        Some(Heartbeat {
            seq: self.seq,
            unix_ms,
            last_received_seq: self.last_received.map_or(0, |(seq, _)| seq),
            received: self.received,
            received_ago_ms: millis(self.idle_time(now)),
            status: if self.idle_sent_at.is_some() { Heartbeat::IDLE } else { status.into() },
        })
    }

    /// When the next heartbeat is due.
    pub fn poll_timeout(&self) -> Instant {
        self.due
    }

    /// The time since the last heartbeat or new connection.
    pub fn idle_time(&self, now: Instant) -> Duration {
        let since = self.last_received.map_or(self.opened, |(_, at)| at.max(self.opened));
        now.saturating_duration_since(since)
    }

    /// The smoothed round-trip time; `None` before the first echo.
    pub fn rtt(&self) -> Option<Duration> {
        self.rtt
    }

    /// Inbound heartbeat loss over the last 20 s, in percent; `None` until two have arrived.
    pub fn loss_in(&self, now: Instant) -> Option<u8> {
        self.inbound.loss(now, self.unexpected(self.idle_time(now)))
    }

    /// Outbound heartbeat loss in percent, from the peer's latest counts.
    pub fn loss_out(&self, now: Instant) -> Option<u8> {
        self.outbound.loss(now, self.unexpected(self.peer_idle?))
    }

    /// The loss of the worse direction in percent, unless an outage or two account for it.
    pub fn recurring_loss(&self, now: Instant) -> Option<u8> {
        let inbound = if self.inbound.is_recurring(now) { self.loss_in(now) } else { None };
        let outbound = if self.outbound.is_recurring(now) { self.loss_out(now) } else { None };
        inbound.max(outbound)
    }
}

pub(super) fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates two ends with a one-way delay of 40 ms. `passes` selects the heartbeats that
    /// arrive.
    fn run(seconds: u64, passes: impl Fn(bool, u64) -> bool) -> (PairHealth, PairHealth, Instant) {
        let start = Instant::now();
        let mut a = PairHealth::new(start);
        let mut b = PairHealth::new(start);
        let mut queue: Vec<(Instant, bool, Heartbeat)> = Vec::new();
        let mut now = start;
        while now < start + Duration::from_secs(seconds) {
            now += Duration::from_millis(10);
            let due: Vec<_> = queue.extract_if(.., |(at, ..)| *at <= now).collect();
            for (_, to_b, heartbeat) in due {
                let end = if to_b { &mut b } else { &mut a };
                assert!(end.handle_heartbeat(now, &heartbeat));
            }
            let sent = [
                (true, a.poll_heartbeat(now, 0, ReceiveStatus::Receiving)),
                (false, b.poll_heartbeat(now, 0, ReceiveStatus::Receiving)),
            ];
            for (to_b, heartbeat) in sent {
                let arrives = heartbeat.filter(|heartbeat| passes(to_b, heartbeat.seq));
                queue.extend(
                    arrives.map(|heartbeat| (now + Duration::from_millis(40), to_b, heartbeat)),
                );
            }
        }
        (a, b, now)
    }

    #[test]
    fn round_trips_are_measured_at_both_ends() {
        let (a, b, now) = run(30, |_, _| true);
        for end in [&a, &b] {
            assert_eq!(end.rtt(), Some(Duration::from_millis(80)));
            assert_eq!((end.loss_in(now), end.loss_out(now)), (Some(0), Some(0)));
        }
    }

    #[test]
    fn both_ends_measure_the_loss_of_both_directions() {
        let (a, b, now) = run(60, |to_b, seq| !to_b || seq % 4 != 0);
        assert!((20..=30).contains(&b.loss_in(now).unwrap()), "{:?}", b.loss_in(now));
        assert!((20..=30).contains(&a.loss_out(now).unwrap()), "{:?}", a.loss_out(now));
        assert_eq!((a.loss_in(now), b.loss_out(now)), (Some(0), Some(0)));
    }

    #[test]
    fn a_dead_direction_shows_full_loss_at_both_ends() {
        let (a, b, now) = run(60, |to_b, seq| !to_b || seq < 40);
        assert_eq!((b.loss_in(now), a.loss_out(now)), (Some(100), Some(100)));
        assert!(
            b.idle_time(now) > Duration::from_secs(30) && a.idle_time(now) < Duration::from_secs(1)
        );
        assert_eq!(a.loss_in(now), Some(0));
    }

    #[test]
    fn late_heartbeats_do_not_count_and_a_restarted_peer_counts_again() {
        let start = Instant::now();
        let mut pair = PairHealth::new(start);
        let heartbeat = |seq| Heartbeat {
            seq,
            unix_ms: 0,
            last_received_seq: 0,
            received: 0,
            received_ago_ms: 0,
            status: ReceiveStatus::Receiving.into(),
        };
        for seq in [1, 2, 50, u64::MAX] {
            assert!(pair.handle_heartbeat(start, &heartbeat(seq)));
            assert!(!pair.handle_heartbeat(start, &heartbeat(seq)), "repeated");
        }
        assert!(!pair.handle_heartbeat(start, &heartbeat(u64::MAX - 1)), "late");
        assert!(pair.handle_heartbeat(start, &heartbeat(1)), "restarted");
        let told = pair.poll_heartbeat(start, 0, ReceiveStatus::Receiving).unwrap();
        assert_eq!((told.last_received_seq, told.received, told.seq), (1, 1, 1));
    }

    #[test]
    fn an_impossible_reported_delay_gives_no_rtt_sample() {
        let start = Instant::now();
        let mut pair = PairHealth::new(start);
        let sent = pair.poll_heartbeat(start, 0, ReceiveStatus::Receiving).unwrap().seq;
        let lie = Heartbeat {
            seq: 1,
            unix_ms: 0,
            last_received_seq: sent,
            received: 1,
            received_ago_ms: u32::MAX,
            status: ReceiveStatus::Silent.into(),
        };
        pair.handle_heartbeat(start + Duration::from_secs(1), &lie);
        assert_eq!(pair.rtt(), None);
    }

    #[test]
    fn an_outage_is_not_recurring_loss() {
        let (a, b, now) = run(30, |_, seq| !(35..50).contains(&seq));
        assert!(a.loss_in(now) > Some(30));
        assert_eq!((a.recurring_loss(now), b.recurring_loss(now)), (None, None));
        let (a, b, now) = run(30, |to_b, seq| !to_b || seq % 4 != 0);
        assert!(a.recurring_loss(now) >= Some(20) && b.recurring_loss(now) >= Some(20));
        assert_eq!(a.recurring_loss(now + Duration::from_secs(20)), None);
    }
}
