//! What was measured on a path, and how two measurements compare.

use std::time::Duration;

/// Congestion control copes with less loss than this, in thousandths.
const HEAVY_LOSS: u64 = 30;
pub(crate) const SEVERE_LOSS: u64 = 120;
/// The least extra delay that counts as a fault. On long paths, it is half the RTT.
const HEAVY_DELAY: Duration = Duration::from_millis(30);
/// Added to the cost of TCP, where one lost packet delays all connections.
const TCP_COST: Duration = Duration::from_millis(15);
/// The least extra RTT that counts as a queue.
const MIN_QUEUE: Duration = Duration::from_millis(20);
/// With this many packets in a second, probes are at most a tenth of them.
const BUSY_PACKETS: u64 = 1000;

/// What is wrong with a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathFault {
    /// It loses this many thousandths of the packets.
    Loss(u64),
    /// Packets take this much longer than they did, or than they do on another path.
    Delay(Duration),
    /// It loses or delays packets above this rate.
    Throttled(u64),
}

/// The outgoing direction of a path over some time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PathQuality {
    /// The mean round-trip time.
    pub rtt: Duration,
    /// The delivered rate without padding.
    pub traffic: u64,
    /// The delivered rate with padding.
    pub(crate) delivered: u64,
    pub(crate) sent: u64,
    pub(crate) lost: u64,
    /// The lowest recent round-trip time.
    pub(crate) base_rtt: Duration,
    /// How much longer than at that time packets take to arrive, on average.
    pub(crate) extra_delay: Duration,
    pub(crate) over_tcp: bool,
}

impl PathQuality {
    /// The lost packets, in thousandths.
    pub fn loss(&self) -> u64 {
        self.lost * 1000 / self.sent.max(1)
    }

    /// The loss, less and plus two standard deviations: (√lost - 1)² and (√(lost + 1) + 1)².
    fn loss_bounds(&self) -> (u64, u64) {
        let root = |count: u64| (count * 1_000_000).isqrt();
        let share = |root: u64| root * root / 1000 / self.sent.max(1);
        (share(root(self.lost).saturating_sub(1000)), share(root(self.lost + 1) + 1000))
    }

    pub(crate) fn delay_limit(&self) -> Duration {
        HEAVY_DELAY.max(self.base_rtt / 2)
    }

    /// Heavy loss or delay, whatever causes it.
    pub(crate) fn fault(&self) -> Option<PathFault> {
        if self.loss_bounds().0 >= HEAVY_LOSS {
            return Some(PathFault::Loss(self.loss()));
        }
        self.is_delayed().then_some(PathFault::Delay(self.extra_delay))
    }

    /// Whether it loses more than congestion control causes by itself.
    pub(crate) fn has_severe_loss(&self) -> bool {
        self.loss_bounds().0 >= SEVERE_LOSS
    }

    pub(crate) fn is_delayed(&self) -> bool {
        self.extra_delay >= self.delay_limit()
    }

    /// Whether the last second had few packets, and a queue in either direction.
    pub(crate) fn needs_fewer_probes(&self) -> bool {
        self.sent < BUSY_PACKETS && self.rtt >= self.base_rtt + MIN_QUEUE
    }

    /// Whether loss and delay are well below a fault.
    pub(crate) fn is_clean(&self) -> bool {
        self.loss() < HEAVY_LOSS * 2 / 3 && self.is_undelayed()
    }

    /// Whether its loss is clearly below a fault. Over TCP, loss shows only as delay.
    pub(crate) fn has_little_loss(&self) -> bool {
        if self.over_tcp {
            return self.extra_delay <= self.base_rtt / 16 + Duration::from_millis(1);
        }
        self.loss_bounds().1 < HEAVY_LOSS
    }

    fn is_undelayed(&self) -> bool {
        self.extra_delay < self.delay_limit() * 2 / 3
    }

    /// Whether it loses packets, and delays the rest by much more than `other_delay`.
    pub(crate) fn overflows_queue(&self, other_delay: Duration) -> bool {
        self.loss() >= HEAVY_LOSS
            && self.extra_delay.saturating_sub(other_delay) >= self.delay_limit() * 2
    }

    /// Whether it has clearly more loss and extra delay than `other`, whatever their lengths.
    pub(crate) fn is_more_impaired_than(&self, other: &Self) -> bool {
        let impairment =
            |quality: &Self| quality.extra_delay + Duration::from_millis(quality.loss());
        is_much_lower(impairment(other), impairment(self))
    }

    /// The one-way delay, plus 10 ms for each percent of loss.
    pub(crate) fn cost(&self) -> Duration {
        self.cost_with(self.loss())
    }

    fn cost_with(&self, loss: u64) -> Duration {
        // TCP turns loss into delay
        let tcp = if self.over_tcp { TCP_COST + self.extra_delay * 2 } else { Duration::ZERO };
        self.base_rtt / 2 + self.extra_delay + Duration::from_millis(loss) + tcp
    }

    /// Whether it is much better than `other`, if the counts are taken as they are.
    pub(crate) fn looks_better_than(&self, other: &Self) -> bool {
        is_much_lower(self.cost(), other.cost())
    }

    /// Whether it is much better than `other`, beyond chance.
    pub(crate) fn is_better_than(&self, other: &Self) -> bool {
        is_much_lower(self.cost_with(self.loss_bounds().1), other.cost_with(other.loss_bounds().0))
    }
}

pub(crate) fn is_much_lower(cost: Duration, other: Duration) -> bool {
    cost * 4 / 3 + Duration::from_millis(5) < other
}
