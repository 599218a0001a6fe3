//! BBR congestion control with a minimum window, so that low-latency paths do not stall.
//!
//! Every ten seconds BBR probes for the minimum RTT by limiting data in flight to three quarters of
//! the bandwidth-delay product for 200 ms. With an RTT of a few hundred microseconds, that is its
//! minimum of four packets. Their ACKs are delayed, so the connection drops from 5,000 to 500
//! packets per second.
//!
//! When nothing has been acknowledged for a while, the window grows by the same minimum. After an
//! outage, a sender whose window is full of lost packets can then send immediately and learn from
//! the ACK what was lost.

use quinn::congestion::{BbrConfig, Controller, ControllerFactory, ControllerMetrics};
use quinn_proto::RttEstimator;
use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The minimum window, in packets: a sixth of the initial window.
const MIN_WINDOW_PACKETS: u64 = 32;
/// How long the minimum is suspended after a loss, so that it does not add to congestion.
const LOSS_HOLDOFF: Duration = Duration::from_secs(1);
/// A connection counts as stalled after this time without an ACK, or after four RTTs if that is
/// longer.
const STALL_TIMEOUT: Duration = Duration::from_millis(250);

/// Creates the congestion controller for each connection.
#[derive(Debug, Default)]
pub(crate) struct FlooredBbrFactory(Arc<BbrConfig>);

impl ControllerFactory for FlooredBbrFactory {
    fn build(self: Arc<Self>, now: Instant, current_mtu: u16) -> Box<dyn Controller> {
        let (inner, least) = (Arc::clone(&self.0).build(now, current_mtu), min_window(current_mtu));
        Box::new(FlooredBbr {
            inner,
            min_window: least,
            lossy_until: None,
            floor: least,
            stalled_at: now + STALL_TIMEOUT,
        })
    }
}

fn min_window(mtu: u16) -> u64 {
    MIN_WINDOW_PACKETS * u64::from(mtu)
}

struct FlooredBbr {
    inner: Box<dyn Controller>,
    /// The minimum window in bytes while there is no loss.
    min_window: u64,
    /// The minimum is suspended until this time.
    lossy_until: Option<Instant>,
    /// The minimum currently in effect: `min_window` or 0.
    floor: u64,
    /// When the connection counts as stalled unless an ACK arrives.
    stalled_at: Instant,
}

impl Controller for FlooredBbr {
    fn on_sent(&mut self, now: Instant, bytes: u64, last_packet_number: u64) {
        self.inner.on_sent(now, bytes, last_packet_number);
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.stalled_at = now + (rtt.get() * 4).max(STALL_TIMEOUT);
        self.inner.on_ack(now, sent, bytes, app_limited, rtt);
    }

    fn on_end_acks(
        &mut self,
        now: Instant,
        in_flight: u64,
        app_limited: bool,
        largest: Option<u64>,
    ) {
        if self.lossy_until.is_none_or(|until| now >= until) {
            self.floor = self.min_window;
        }
        // scale the value, because BBR only leaves ProbeRTT once the data in flight fits its own
        // window
        let window = self.inner.window();
        let seen = if window < self.floor { in_flight * window / self.floor } else { in_flight };
        self.inner.on_end_acks(now, seen, app_limited, largest);
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        is_persistent_congestion: bool,
        lost_bytes: u64,
    ) {
        (self.lossy_until, self.floor) = (Some(now + LOSS_HOLDOFF), 0);
        self.inner.on_congestion_event(now, sent, is_persistent_congestion, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.min_window = min_window(new_mtu);
        self.inner.on_mtu_update(new_mtu);
    }

    fn window(&self) -> u64 {
        let extra = if Instant::now() >= self.stalled_at { self.min_window } else { 0 };
        self.inner.window().max(self.floor) + extra
    }

    fn metrics(&self) -> ControllerMetrics {
        let mut metrics = self.inner.metrics();
        metrics.congestion_window = self.window();
        metrics
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        let Self { min_window, lossy_until, floor, stalled_at, .. } = *self;
        Box::new(Self { inner: self.inner.clone_box(), min_window, lossy_until, floor, stalled_at })
    }

    fn initial_window(&self) -> u64 {
        self.inner.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::{FlooredBbr, FlooredBbrFactory, LOSS_HOLDOFF, min_window};
    use quinn::congestion::{Controller, ControllerFactory};
    use quinn_proto::RttEstimator;
    use std::any::Any;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::{Duration, Instant};

    const MTU: u16 = 1200;

    /// Mimics BBR in ProbeRTT: a window of four packets until the data in flight has drained to
    /// that size.
    #[derive(Clone)]
    struct Searching(Arc<AtomicU64>);

    impl Controller for Searching {
        fn on_ack(&mut self, _: Instant, _: Instant, _: u64, _: bool, _: &RttEstimator) {}

        fn on_end_acks(&mut self, _: Instant, in_flight: u64, _: bool, _: Option<u64>) {
            self.0.store(in_flight, Ordering::Relaxed);
        }

        fn on_congestion_event(&mut self, _: Instant, _: Instant, _: bool, _: u64) {}

        fn on_mtu_update(&mut self, _: u16) {}

        fn window(&self) -> u64 {
            4 * u64::from(MTU)
        }

        fn clone_box(&self) -> Box<dyn Controller> {
            Box::new(self.clone())
        }

        fn initial_window(&self) -> u64 {
            self.window()
        }

        fn into_any(self: Box<Self>) -> Box<dyn Any> {
            self
        }
    }

    #[test]
    fn the_window_has_a_floor_except_for_a_second_after_a_loss() {
        let (began, seen, floor) = (Instant::now(), Arc::new(AtomicU64::new(0)), min_window(MTU));
        let inner = Box::new(Searching(Arc::clone(&seen)));
        let mut roomy = FlooredBbr {
            inner,
            min_window: floor,
            lossy_until: None,
            floor,
            stalled_at: began + LOSS_HOLDOFF * 60,
        };
        assert_eq!(roomy.window(), 32 * 1200);

        // BBR sees a full window as its own smaller one, so that ProbeRTT can end.
        roomy.on_end_acks(began, roomy.window(), false, Some(1));
        assert_eq!(seen.load(Ordering::Relaxed), 4 * 1200);

        roomy.on_congestion_event(began, began, false, 1200);
        let late = began + LOSS_HOLDOFF;
        for (now, window) in
            [(began, 4 * 1200), (late - Duration::from_nanos(1), 4 * 1200), (late, 32 * 1200)]
        {
            roomy.on_end_acks(now, 4 * 1200, false, Some(2));
            assert_eq!(roomy.window(), window, "{:?} after the loss", now - began);
            assert_eq!(roomy.metrics().congestion_window, window);
            assert_eq!(roomy.clone_box().window(), window);
        }
        roomy.on_mtu_update(1452);
        roomy.on_end_acks(late, 0, false, None);
        assert_eq!(roomy.window(), 32 * 1452);
        roomy.stalled_at = Instant::now();
        assert_eq!(roomy.window(), 64 * 1452, "nothing has been acknowledged for long");
    }

    #[test]
    fn a_new_connection_has_the_window_of_bbr() {
        let bbr = Arc::new(quinn::congestion::BbrConfig::default()).build(Instant::now(), MTU);
        let ours = Arc::new(FlooredBbrFactory::default()).build(Instant::now(), MTU);
        assert_eq!((ours.window(), ours.initial_window()), (bbr.window(), bbr.initial_window()));
        assert!(bbr.window() > min_window(MTU));
    }
}
