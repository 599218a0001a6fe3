//! Model-based congestion control, after BBR. Pure: no I/O or clock.
//!
//! The model measures the path's bandwidth and minimum RTT, and sets the window to their product.
//! Random loss does not reduce it. quinn derives its pacing rate from the window, so the model
//! probes and drains by changing the window, where BBR would change the rate.
//!
//! Time is divided into rounds. A round ends when a packet sent in it is acknowledged.

use super::background::BackgroundWindow;
use super::loss_filter::{LossFilter, SMALL_WINDOW_PERCENT, TOLERATED_PERCENT};
use crate::udp::MAX_DATAGRAM;
use std::time::{Duration, Instant};

#[cfg(test)]
mod tests;

/// The window of a new connection in bytes, enough for most requests and responses.
pub(super) const INITIAL_WINDOW: u64 = 240_000;
/// The smallest window without congestion, in bytes. Delayed ACKs would stall a smaller one.
pub(super) const MIN_WINDOW: u64 = 46_000;
/// The smallest window under congestion, in packets. quinn sends one less.
const MIN_CONGESTED_PACKETS: u64 = 2;
/// The same after a stall. quinn needs dozens of ACKs to correct its smoothed RTT, and until then
/// finds a loss only by the packets that follow it.
const PACKETS_AFTER_STALL: u64 = 64;
const CONGESTED_PACKETS_AFTER_STALL: u64 = 12;
/// An RTT that jumps above this, or drops from there, has included a paused or throttled process.
const STALL_RTT: Duration = Duration::from_millis(400);
/// With large packets, the window is at most this size or this rate. They are sent so fast that a
/// startup would overflow the receiver's socket buffer, and that loss would end their use.
const LARGE_PACKET_WINDOW: u64 = 2 << 20;
const LARGE_PACKET_RATE: u64 = 2_000_000_000;
/// Added to the RTT for the scheduling delays of the hosts. Also the shortest round.
const HOST_DELAY: Duration = Duration::from_millis(2);
const MIN_PACED_RTT: Duration = Duration::from_millis(8);
/// A long stall inflates even the minimum RTT, and only the next packet can correct it.
const MAX_PACING_DELAY: Duration = Duration::from_millis(25);
/// How long the minimum RTT is valid.
const MIN_RTT_TTL: Duration = Duration::from_secs(10);
/// The bandwidth is the maximum of the last one to two periods of this many rounds.
const BANDWIDTH_PERIOD: u32 = 8;
/// Rounds between draining and the next probe.
const CRUISE_ROUNDS: u8 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CongestionPhase {
    /// Doubles the window each round, until the bandwidth stops growing or a queue builds.
    Startup { flat_rounds: u8 },
    /// Empties the queue that the previous phase built.
    Drain,
    /// Sends at the measured bandwidth.
    Cruise { rounds_left: u8 },
    /// Sends a quarter more, and another per success. The result is known after the second round.
    Probe { rounds_left: u8, before: u64, successes: u8 },
    /// Halves the window, so that the minimum RTT can be measured again.
    ProbeRtt,
}

#[derive(Clone, Copy, Debug)]
struct CongestionRound {
    began: Instant,
    delivered: u64,
    lost: u64,
    min_rtt: Duration,
    rtt_sum: Duration,
    packets: u32,
    /// The most bytes that were in flight.
    peak: u64,
    /// The sender ran out of data at some point, so the round may understate the bandwidth.
    app_limited: bool,
}

impl CongestionRound {
    fn new(began: Instant) -> Self {
        Self {
            began,
            delivered: 0,
            lost: 0,
            min_rtt: Duration::MAX,
            rtt_sum: Duration::ZERO,
            packets: 0,
            peak: 0,
            app_limited: false,
        }
    }

    fn mean_rtt(&self) -> Duration {
        self.rtt_sum / self.packets.max(1)
    }
}

/// The result of a round.
pub(super) struct EndedRound {
    /// The bandwidth in bytes per second, if the sender had data throughout.
    pub(super) bandwidth: Option<u64>,
}

#[derive(Clone, Debug)]
pub(super) struct CongestionModel {
    mtu: u64,
    phase: CongestionPhase,
    /// The window before `ceiling` and the minimum apply.
    target: u64,
    /// A limit set by congestion loss. Probes raise it again.
    ceiling: u64,
    reduced_at: Instant,
    loss: LossFilter,
    background: Option<BackgroundWindow>,
    /// The highest delivery rates of the previous and the current period, in bytes per second.
    bandwidths: [u64; 2],
    period_rounds: u32,
    /// The highest recent bandwidth, and when the sender last came close to it.
    former_bandwidth: u64,
    former_at: Instant,
    min_rtt: Duration,
    min_rtt_at: Instant,
    /// quinn's estimate, which excludes the time for which the peer has delayed its ACKs.
    pub(super) smoothed_rtt: Duration,
    /// The end of a stall that still inflates it.
    stall_ended: Option<Instant>,
    round: CongestionRound,
    previous: CongestionRound,
    /// When the newest acknowledged packet was sent.
    pub(super) newest_acked: Instant,
}

impl CongestionModel {
    pub(super) fn new(now: Instant, mtu: u16) -> Self {
        Self {
            mtu: mtu.into(),
            phase: CongestionPhase::Startup { flat_rounds: 0 },
            target: INITIAL_WINDOW,
            ceiling: u64::MAX,
            reduced_at: now,
            loss: LossFilter::default(),
            background: None,
            bandwidths: [0; 2],
            period_rounds: 0,
            former_bandwidth: 0,
            former_at: now,
            min_rtt: Duration::MAX,
            min_rtt_at: now,
            smoothed_rtt: Duration::MAX,
            stall_ended: None,
            round: CongestionRound::new(now),
            previous: CongestionRound { app_limited: true, ..CongestionRound::new(now) },
            newest_acked: now,
        }
    }

    /// The bytes that may be in flight.
    pub(super) fn window(&self) -> u64 {
        // on a short path, the hosts' scheduling matters more than the bandwidth-delay product
        let least = if self.min_rtt < HOST_DELAY { INITIAL_WINDOW } else { MIN_WINDOW };
        let most = self.background.as_ref().map_or(u64::MAX, |background| background.bytes);
        let packets = if !self.has_stalled() {
            MIN_CONGESTED_PACKETS
        } else if self.loss.is_elevated() {
            CONGESTED_PACKETS_AFTER_STALL
        } else {
            PACKETS_AFTER_STALL
        };
        let window = self.target.max(least).min(self.ceiling).min(most).max(packets * self.mtu);
        if self.mtu <= MAX_DATAGRAM.into() {
            return window;
        }
        let needed = self.min_rtt().map_or(0, |rtt| bytes_in(LARGE_PACKET_RATE, rtt));
        window.min(needed.max(LARGE_PACKET_WINDOW))
    }

    /// Whether a past stall makes the smoothed RTT much too long.
    pub(super) fn has_stalled(&self) -> bool {
        self.stall_ended.is_some()
    }

    /// Whether continuing loss keeps the window small, on a path that is long enough for timers.
    pub(super) fn needs_pacing(&self) -> bool {
        self.ceiling < MIN_WINDOW
            && self.loss.is_elevated()
            && self.min_rtt().is_some_and(|rtt| rtt >= MIN_PACED_RTT)
    }

    /// The time after `bytes` that spreads the window over the minimum RTT.
    pub(super) fn pacing_delay(&self, bytes: u64) -> Duration {
        let share = bytes as f64 / self.window() as f64;
        self.min_rtt().unwrap_or_default().mul_f64(share).min(MAX_PACING_DELAY)
    }

    pub(super) fn mtu(&self) -> u64 {
        self.mtu
    }

    pub(super) fn set_mtu(&mut self, mtu: u16) {
        self.mtu = mtu.into();
    }

    pub(super) fn min_rtt(&self) -> Option<Duration> {
        (self.min_rtt != Duration::MAX).then_some(self.min_rtt)
    }

    /// Yields to other traffic from now on.
    pub(super) fn set_background(&mut self, now: Instant) {
        self.background.get_or_insert_with(|| BackgroundWindow::new(now, self.min_rtt, self.mtu));
    }

    /// Continues the startup from `window` bytes, if that is more.
    pub(super) fn seed(&mut self, window: u64) {
        if matches!(self.phase, CongestionPhase::Startup { .. }) {
            self.target = self.target.max(window);
        }
    }

    pub(super) fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool) {
        let rtt = now.saturating_duration_since(sent);
        let has_jumped = rtt > STALL_RTT && rtt / 4 > self.smoothed_rtt;
        let has_dropped =
            (STALL_RTT..Duration::MAX).contains(&self.smoothed_rtt) && self.smoothed_rtt / 3 > rtt;
        if has_jumped || has_dropped && !self.has_stalled() {
            self.stall_ended = Some(now);
        } else if self.stall_ended.is_some_and(|ended| sent >= ended)
            && self.smoothed_rtt < (STALL_RTT / 4).max(rtt * 2)
        {
            self.stall_ended = None;
        }
        // a long queue or a throttled process has gone, so the loss that it caused is outdated
        if (STALL_RTT / 2..Duration::MAX).contains(&self.smoothed_rtt)
            && self.smoothed_rtt / 2 > rtt
        {
            self.ceiling = self.ceiling.max(CONGESTED_PACKETS_AFTER_STALL * self.mtu);
        }
        self.newest_acked = self.newest_acked.max(sent);
        self.round.delivered += bytes;
        let is_small = self.ceiling < MIN_WINDOW;
        let tolerated = if is_small { SMALL_WINDOW_PERCENT } else { TOLERATED_PERCENT };
        self.loss.on_delivered(bytes, tolerated);
        self.round.min_rtt = self.round.min_rtt.min(rtt);
        self.round.rtt_sum = self.round.rtt_sum.saturating_add(rtt);
        self.round.packets = self.round.packets.saturating_add(1);
        self.round.app_limited |= app_limited;
        if rtt <= self.min_rtt {
            self.min_rtt = rtt;
            self.min_rtt_at = now;
        }
        if matches!(self.phase, CongestionPhase::Startup { .. })
            && !app_limited
            && !self.is_queued(rtt)
            && self.target < 4 * bytes_in(self.bandwidth(), self.base_rtt()).max(INITIAL_WINDOW)
        {
            self.target += bytes;
        }
    }

    /// Call after the packets of an ACK. Ends the round if it is complete.
    /// `in_flight` is the bytes in flight before that ACK.
    pub(super) fn on_end_acks(&mut self, now: Instant, in_flight: u64) -> Option<EndedRound> {
        self.round.peak = self.round.peak.max(in_flight);
        let length = now.saturating_duration_since(self.round.began);
        if self.newest_acked < self.round.began || length < HOST_DELAY || self.round.delivered == 0
        {
            return None;
        }
        let mut round = std::mem::replace(&mut self.round, CongestionRound::new(now));
        // quinn does not report a connection as limited while it sends ACKs
        round.app_limited |= round.peak < self.window() / 2;
        // the data was sent during the previous round, and ACKs can arrive faster than that
        let interval = length.max(round.began.saturating_duration_since(self.previous.began));
        let before = self.bandwidth();
        let rate = u128::from(round.delivered) * 1_000_000 / interval.as_micros();
        self.record_rate(u64::try_from(rate).unwrap_or(u64::MAX >> 8), round.app_limited);
        self.update_former_bandwidth(now);
        self.loss.end_round(round.delivered, round.lost);
        if let Some(background) = &mut self.background {
            let rtt = round.min_rtt.min(self.smoothed_rtt);
            background.end_round(now, rtt, round.delivered, round.lost, self.mtu);
        }
        let recent_rtt = round.min_rtt.min(self.previous.min_rtt);
        self.previous = round;
        self.advance(now, before, recent_rtt);
        Some(EndedRound { bandwidth: (!round.app_limited).then(|| self.bandwidth()) })
    }

    /// Records a loss of packets, the newest of which was `sent` then. No bytes mean an ECN mark.
    pub(super) fn on_loss(&mut self, now: Instant, sent: Instant, bytes: u64) {
        let is_stale = sent < self.reduced_at;
        let window = self.window();
        self.round.lost += bytes;
        let is_congested = bytes == 0 || self.loss.on_loss(bytes, window, self.mtu);
        if is_stale || !is_congested {
            return;
        }
        let is_starting = matches!(self.phase, CongestionPhase::Startup { .. });
        if is_starting && self.previous.app_limited && self.target == window && window > MIN_WINDOW
        {
            // the bandwidth has not been measured yet
            self.target = window * 7 / 10;
            self.reduced_at = now;
        } else {
            // a first loss is usually that of a probe, so it only removes the queue
            let is_first = self.ceiling > window && self.min_rtt != Duration::MAX;
            let kept = if is_first {
                let whole = bytes_in(self.bandwidth(), self.min_rtt);
                if self.loss.is_elevated() { whole * 19 / 20 } else { whole }
            } else if self.loss.is_elevated() {
                // with a milder decrease, shares stay unequal and cubic starves
                0
            } else {
                self.previous.delivered.min(window * 7 / 8)
            };
            self.ceiling = (window * 7 / 10).max(kept).min(window);
            self.reduced_at = now;
            self.phase = match self.phase {
                CongestionPhase::Startup { .. } => CongestionPhase::Cruise { rounds_left: 1 },
                CongestionPhase::Probe { .. } => {
                    CongestionPhase::Cruise { rounds_left: CRUISE_ROUNDS }
                }
                other => other,
            };
        }
    }

    pub(super) fn bandwidth(&self) -> u64 {
        self.bandwidths[0].max(self.bandwidths[1])
    }

    /// Rounds without enough data can raise the bandwidth, but do not age it.
    fn record_rate(&mut self, rate: u64, app_limited: bool) {
        self.period_rounds += u32::from(!app_limited);
        if self.period_rounds > BANDWIDTH_PERIOD {
            self.bandwidths = [self.bandwidths[1], 0];
            self.period_rounds = 1;
        }
        self.bandwidths[1] = self.bandwidths[1].max(rate);
    }

    fn update_former_bandwidth(&mut self, now: Instant) {
        if now.saturating_duration_since(self.former_at) > MIN_RTT_TTL {
            self.former_bandwidth = 0;
        }
        if !self.has_slowed_down() {
            self.former_bandwidth = self.former_bandwidth.max(self.bandwidth());
            self.former_at = now;
        }
    }

    /// Whether the bandwidth has fallen recently, but there is little loss now. The traffic may
    /// have moved to a longer path, which looks like a queue until the minimum RTT expires.
    fn is_recovering(&self) -> bool {
        self.has_slowed_down() && self.previous.lost <= self.previous.delivered / 32
    }

    fn has_slowed_down(&self) -> bool {
        self.bandwidth() < self.former_bandwidth / 4 * 3
    }

    /// The RTT that the window covers without other traffic.
    fn base_rtt(&self) -> Duration {
        self.min_rtt + self.min_rtt / 16 + HOST_DELAY
    }

    fn is_queued(&self, rtt: Duration) -> bool {
        rtt > self.base_rtt() + self.min_rtt / 8 + HOST_DELAY
    }

    /// Selects the phase and the window for the next round. `before` is the previous bandwidth.
    fn advance(&mut self, now: Instant, before: u64, recent_rtt: Duration) {
        let is_expired = now.saturating_duration_since(self.min_rtt_at) > MIN_RTT_TTL;
        let next = match self.phase {
            CongestionPhase::ProbeRtt => {
                self.min_rtt = recent_rtt;
                self.min_rtt_at = now;
                CongestionPhase::Cruise { rounds_left: 1 }
            }
            // a sender without enough data builds no queue
            _ if is_expired && self.previous.app_limited => {
                self.min_rtt = recent_rtt;
                self.min_rtt_at = now;
                self.next_phase(before)
            }
            CongestionPhase::Drain | CongestionPhase::Cruise { .. } if is_expired => {
                CongestionPhase::ProbeRtt
            }
            _ => self.next_phase(before),
        };
        // a connection with only small calls stays in this state
        let is_unchanged = next == self.phase && self.bandwidth() == before;
        if is_unchanged
            && self.ceiling == u64::MAX
            && matches!(next, CongestionPhase::Startup { .. })
        {
            return;
        }
        // Follow most of a queue that others have built, or loss-based TCP would take the path.
        let base = self.base_rtt();
        let rtt = base + (recent_rtt.clamp(base, base * 2) - base) * 3 / 4;
        let steady = bytes_in(self.bandwidth(), rtt);
        let unqueued = bytes_in(self.bandwidth(), base);
        self.target = match next {
            CongestionPhase::Startup { .. } => self.target.max(steady),
            CongestionPhase::Probe { rounds_left: 0, .. } => self.target,
            CongestionPhase::Probe { successes, .. } => {
                // jitter or a longer path would use up the increase
                let whole =
                    bytes_in(self.bandwidth(), self.previous.mean_rtt().clamp(base, base * 2));
                let full = if self.is_recovering() { whole } else { steady };
                full + full * u64::from(successes + 1) / 4
            }
            CongestionPhase::Drain => (steady * 3 / 4).max(unqueued * 7 / 8),
            CongestionPhase::Cruise { .. } => steady,
            CongestionPhase::ProbeRtt => unqueued / 2,
        };
        match next {
            // only an additive increase converges to equal shares
            CongestionPhase::Probe { .. } if self.loss.is_elevated() => {
                self.ceiling = self.ceiling.saturating_add(self.mtu);
            }
            CongestionPhase::Startup { .. } => self.ceiling = self.ceiling.saturating_mul(2),
            CongestionPhase::Probe { rounds_left: 1, successes, .. } => {
                let step = self.ceiling / if successes > 1 { 2 } else { 8 };
                self.ceiling = self.ceiling.saturating_add(step + self.mtu);
            }
            _ => {}
        }
        self.phase = next;
    }

    fn next_phase(&self, previous_bandwidth: u64) -> CongestionPhase {
        use CongestionPhase::{Cruise, Drain, Probe, ProbeRtt, Startup};
        let bandwidth = self.bandwidth();
        let has_grown = |before: u64| bandwidth >= before + before / 8;
        let probe = |successes| Probe { rounds_left: 1, before: bandwidth, successes };
        match self.phase {
            Startup { .. } if self.previous.app_limited => self.phase,
            Startup { .. } if has_grown(previous_bandwidth) => Startup { flat_rounds: 0 },
            Startup { flat_rounds }
                if flat_rounds >= 2 || self.is_queued(self.previous.min_rtt) =>
            {
                Drain
            }
            Startup { flat_rounds } => Startup { flat_rounds: flat_rounds + 1 },
            Drain | ProbeRtt => Cruise { rounds_left: CRUISE_ROUNDS - 1 },
            Cruise { rounds_left: 0 } => probe(0),
            Cruise { rounds_left } => Cruise { rounds_left: rounds_left - 1 },
            Probe { rounds_left: 1.., before, successes } => {
                Probe { rounds_left: 0, before, successes }
            }
            Probe { before, successes: 0, .. } if has_grown(before) => probe(1),
            // a higher rate may only mean that others have backed off
            Probe { .. } if self.ceiling <= self.window() && self.loss.is_elevated() => probe(0),
            // a queue would end the startup at once
            Probe { before, .. } if has_grown(before) && self.is_recovering() => probe(2),
            Probe { before, .. } if has_grown(before) => Startup { flat_rounds: 1 },
            // the ceiling, not the path, kept the probe from finding more
            Probe { .. } if self.ceiling < self.target && !self.previous.app_limited => probe(0),
            Probe { .. } => Drain,
        }
    }
}

/// The bytes that `bandwidth` bytes per second carry in `time`.
pub(super) fn bytes_in(bandwidth: u64, time: Duration) -> u64 {
    // far below the maximum, so that the window arithmetic cannot overflow
    let bytes = u128::from(bandwidth) * time.as_micros().min(u64::MAX.into()) / 1_000_000;
    u64::try_from(bytes).unwrap_or(u64::MAX).min(1 << 40)
}
