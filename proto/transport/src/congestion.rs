//! Connects the congestion control [`model`] to quinn, and shares what it learns about a path.

mod background;
mod known_paths;
mod loss_filter;
mod model;
mod outage;
mod pacing;
mod tail;

pub(crate) use known_paths::{KnownPath, KnownPaths};
pub(crate) use pacing::{PacedTask, is_paced};

use crate::redundancy::{
    ClosePacket, DuplicationReason, FIRST_FLIGHT_BYTES, MAX_REDUNDANT_IN_FLIGHT, ResendMark,
    TransmitMark, mark_next, resend_period,
};
use causeway_wire::data::MAX_BACKGROUND_DSCP;
use model::{CongestionModel, INITIAL_WINDOW, MIN_WINDOW};
use outage::OutageAllowance;
use quinn::Connection;
use quinn::congestion::{Controller, ControllerFactory};
use quinn_proto::RttEstimator;
use std::any::Any;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tail::TailLossProbe;

/// Larger writes count as bulk data.
const MAX_SMALL_WRITE: usize = 8 << 10;
/// An allowance for the packet and frame headers of a write, in bytes.
const WRITE_OVERHEAD: u64 = 128;
/// How long a peer may delay an ACK.
const MAX_ACK_DELAY: Duration = Duration::from_millis(25);
/// How late a timer may be without lowering a paced rate.
const TIMER_DELAY: Duration = Duration::from_millis(2);
/// quinn does not pace a window of this size.
const UNPACED_WINDOW: u64 = 1 << 32;

/// Creates the congestion controller for each connection.
#[derive(Debug, Default)]
pub(crate) struct CongestionFactory;

impl ControllerFactory for CongestionFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(CongestionController {
            model: CongestionModel::new(now, mtu),
            outage: OutageAllowance::new(now),
            shared: Arc::default(),
            sent: 0,
            in_flight: 0,
            in_flight_at_ack: 0,
            acked: 0,
            is_seeded: false,
            tail: None,
            paced_until: now,
        })
    }
}

/// The part of a connection's congestion state that its owner can read and set.
#[derive(Debug, Default)]
pub(crate) struct CongestionHandle {
    min_rtt_us: AtomicU64,
    window: AtomicU64,
    bandwidth: AtomicU64,
    /// Set when this side closes the connection.
    close: OnceLock<Arc<ClosePacket>>,
    path: OnceLock<Arc<KnownPath>>,
    is_redundant: AtomicBool,
    is_background: AtomicBool,
    dscp: AtomicU8,
    /// The next packet may exceed the window.
    is_urgent: AtomicBool,
    /// About how many packet bytes the small writes need that were not sent yet.
    small_writes: AtomicU64,
}

impl CongestionHandle {
    /// The handle of `connection`.
    pub(crate) fn of(connection: &Connection) -> Arc<Self> {
        let controller = connection.congestion_state().into_any();
        controller.downcast::<CongestionController>().map(|own| own.shared).unwrap_or_default()
    }

    /// The lowest RTT of the last ten seconds, or zero before the first sample.
    pub(crate) fn min_rtt(&self) -> Duration {
        Duration::from_micros(self.min_rtt_us.load(Relaxed))
    }

    /// The congestion window at the last ACK, in bytes.
    pub(crate) fn window(&self) -> u64 {
        self.window.load(Relaxed)
    }

    /// The measured bandwidth in bytes per second.
    pub(crate) fn bandwidth(&self) -> u64 {
        self.bandwidth.load(Relaxed)
    }

    /// Lets the next packet exceed the window.
    pub(crate) fn set_urgent(&self) {
        self.is_urgent.store(true, Relaxed);
    }

    /// Keeps the next packet. quinn would hold it back like the unsent data before it.
    pub(crate) fn on_close(&self) {
        self.close.get_or_init(Arc::default);
    }

    /// The packet that has closed the connection.
    pub(crate) fn take_close_packet(&self) -> Option<Arc<Vec<u8>>> {
        self.close.get()?.swap(None)
    }

    /// Sends the connection's small packets twice from now on. Returns whether that is new.
    pub(crate) fn enable_redundancy(&self) -> bool {
        !self.is_redundant.swap(true, Relaxed)
    }

    /// Makes it yield to other traffic and mark its packets. Returns whether that is new.
    pub(crate) fn set_background(&self, dscp: u8) -> bool {
        if dscp <= MAX_BACKGROUND_DSCP {
            self.dscp.store(dscp, Relaxed);
        }
        !self.is_background.swap(true, Relaxed)
    }

    pub(crate) fn is_background(&self) -> bool {
        self.is_background.load(Relaxed)
    }

    /// Records that a whole message of `bytes` was written to a stream.
    pub(crate) fn on_write(&self, bytes: usize) {
        if bytes <= MAX_SMALL_WRITE {
            self.small_writes.fetch_add(bytes as u64 + WRITE_OVERHEAD, Relaxed);
        }
    }

    /// Lets the connection start from what is known about `path`, and add to it.
    pub(crate) fn set_path(&self, path: Arc<KnownPath>) {
        // a connection has one path
        let _ = self.path.set(path);
    }
}

/// When the newest acknowledged packet of `connection` was sent.
pub(crate) fn last_acked(connection: &Connection) -> Option<Instant> {
    let controller = connection.congestion_state().into_any();
    Some(controller.downcast::<CongestionController>().ok()?.model.newest_acked)
}

#[derive(Clone)]
struct CongestionController {
    model: CongestionModel,
    outage: OutageAllowance,
    shared: Arc<CongestionHandle>,
    /// The bytes sent so far.
    sent: u64,
    /// An upper bound of the bytes in flight.
    in_flight: u64,
    /// The part of them that was sent before the last ACK.
    in_flight_at_ack: u64,
    /// The bytes that the current ACK has acknowledged.
    acked: u64,
    is_seeded: bool,
    /// The last small write, while no ACK has told whether it arrived.
    tail: Option<TailLossProbe>,
    /// When the next packet may be sent, while the connection is paced.
    paced_until: Instant,
}

impl CongestionController {
    /// The model's window, plus what may exceed it now.
    fn send_limit(&self) -> u64 {
        // quinn calls this twice per packet, so read the clock only if the window may be full
        let window = self.model.window();
        if self.in_flight + 2 * self.model.mtu() < window {
            return window;
        }
        if self.is_urgent() {
            return self.in_flight + 3 * self.model.mtu();
        }
        self.limit_without_acks(Instant::now(), window)
    }

    fn limit_without_acks(&self, now: Instant, window: u64) -> u64 {
        let mtu = self.model.mtu();
        let rtt =
            if self.model.has_stalled() { self.shared.min_rtt() } else { self.model.smoothed_rtt };
        let congested = match self.outage.bytes_if_congested(now, mtu, rtt) {
            0 => window,
            // the extra packets of an earlier silence may all be lost, and must not use this up
            extra => window.max(self.in_flight_at_ack) + extra,
        };
        if window < MIN_WINDOW {
            congested
        } else {
            congested.max(window + self.outage.bytes(now, mtu))
        }
    }

    fn is_urgent(&self) -> bool {
        self.shared.is_urgent.load(Relaxed) || self.shared.close.get().is_some()
    }

    /// The window that lets quinn send one packet within `limit` when it is due.
    fn paced_window(&self, limit: u64) -> u64 {
        let now = Instant::now();
        if now < self.paced_until && !self.is_urgent() {
            pacing::wake_at(self.paced_until);
            return self.model.mtu();
        }
        if self.in_flight + self.model.mtu() < limit {
            return UNPACED_WINDOW;
        }
        if let Some(time) = self.outage.next_check(now) {
            pacing::wake_at(time);
        }
        limit
    }

    /// Which part of a transmit of `bytes` is not bulk data. `None` on a short path.
    fn resend_mark(&mut self, now: Instant, bytes: u64) -> Option<ResendMark> {
        let expires = now + resend_period(self.shared.min_rtt())?;
        let whole = ResendMark { bytes, sent: now, expires };
        let mtu = self.model.mtu();
        if self.tail.as_mut().is_some_and(|tail| tail.extend(now, bytes, mtu)) {
            return Some(whole);
        }
        // copies would overload a slow path that is full, and its lost probes cause more failovers
        let is_bulk = self.in_flight > MAX_REDUNDANT_IN_FLIGHT.min(self.model.window() / 2);
        if is_bulk && bytes < mtu {
            // probably an ACK, while the written data waits for the window
            return Some(whole);
        }
        let written = self.shared.small_writes.swap(0, Relaxed).min(MAX_REDUNDANT_IN_FLIGHT);
        if !is_bulk {
            if written > 0 {
                self.tail.insert(TailLossProbe::new(now)).extend(now, bytes, mtu);
            }
            return Some(whole);
        }
        // small writes have a higher priority, so they are at the start
        self.shared.small_writes.fetch_add(written.saturating_sub(bytes), Relaxed);
        (written > 0).then_some(ResendMark { bytes: written.min(bytes), ..whole })
    }
}

impl Controller for CongestionController {
    fn on_sent(&mut self, now: Instant, bytes: u64, _: u64) {
        self.shared.is_urgent.store(false, Relaxed);
        if self.shared.is_background() {
            self.model.set_background(now);
        }
        let room = self.model.window().saturating_sub(self.in_flight);
        self.outage.on_sent(now, bytes, room, self.model.mtu());
        self.in_flight += bytes;
        if is_paced() {
            let earliest = now.checked_sub(TIMER_DELAY).unwrap_or(now);
            let from = self.paced_until.clamp(earliest, now);
            self.paced_until = self.paced_until.max(from + self.model.pacing_delay(bytes));
        }
        let is_small = bytes < self.model.mtu() || self.in_flight <= MAX_REDUNDANT_IN_FLIGHT;
        let duplication = if is_small && self.shared.is_redundant.load(Relaxed) {
            Some(DuplicationReason::Requested)
        } else {
            (self.sent < FIRST_FLIGHT_BYTES).then_some(DuplicationReason::FirstFlight)
        };
        let overdue = self.tail.take_if(|tail| tail.is_overdue(now, self.model.smoothed_rtt));
        mark_next(TransmitMark {
            overdue: overdue.map(|tail| tail.unacknowledged()),
            duplication,
            resend: self.resend_mark(now, bytes),
            dscp: self.shared.dscp.load(Relaxed),
            close: self.shared.close.get().cloned(),
        });
        self.sent += bytes;
        // only a connection that is about to fill its window takes a share of the known bandwidth
        if !self.is_seeded
            && self.in_flight > INITIAL_WINDOW / 2
            && let Some(path) = self.shared.path.get()
        {
            self.is_seeded = true;
            self.model.seed(path.take_window(now, self.shared.min_rtt()));
        }
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        app_limited: bool,
        rtt: &RttEstimator,
    ) {
        self.model.smoothed_rtt = rtt.get();
        self.tail = self.tail.and_then(|tail| tail.after_ack(sent));
        self.acked += bytes;
        self.outage.on_ack(now, bytes);
        self.model.on_ack(now, sent, bytes, app_limited);
        if self.model.has_stalled() {
            self.outage.on_stall();
        } else if self.model.needs_pacing() {
            self.outage.on_congestion();
        }
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, _: bool, _: Option<u64>) {
        self.in_flight = in_flight;
        self.in_flight_at_ack = in_flight;
        if in_flight == 0 {
            self.tail = None;
        }
        let ended = self.model.on_end_acks(now, in_flight + std::mem::take(&mut self.acked));
        pacing::set_paced(self.model.needs_pacing());
        self.shared.window.store(self.model.window(), Relaxed);
        self.shared.bandwidth.store(self.model.bandwidth(), Relaxed);
        let Some(min_rtt) = self.model.min_rtt() else { return };
        self.shared
            .min_rtt_us
            .store(u64::try_from(min_rtt.as_micros()).unwrap_or(u64::MAX), Relaxed);
        if let Some((round, path)) = ended.zip(self.shared.path.get()) {
            path.record(now, min_rtt, round.bandwidth);
        }
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, _: bool, lost_bytes: u64) {
        self.in_flight = self.in_flight.saturating_sub(lost_bytes);
        self.in_flight_at_ack = self.in_flight_at_ack.saturating_sub(lost_bytes);
        self.model.on_loss(now, sent, lost_bytes);
    }

    fn on_mtu_update(&mut self, new_mtu: u16) {
        self.model.set_mtu(new_mtu);
    }

    fn window(&self) -> u64 {
        let limit = self.send_limit();
        if is_paced() {
            return self.paced_window(limit);
        }
        // quinn would spread the window over the length of the stall
        if self.model.has_stalled() && self.in_flight + self.model.mtu() < limit {
            return UNPACED_WINDOW;
        }
        limit
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        INITIAL_WINDOW
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redundancy::take_mark;

    #[test]
    fn a_probe_repeats_the_last_small_write_once_unless_it_has_arrived() {
        for in_flight in [0, 700] {
            let now = Instant::now();
            let built = Arc::new(CongestionFactory).build(now, 1200).into_any();
            let mut controller = built.downcast::<CongestionController>().unwrap();
            controller.shared.min_rtt_us.store(40_000, Relaxed);
            controller.model.smoothed_rtt = Duration::from_millis(40);
            controller.shared.on_write(1800);
            controller.on_sent(now, 1900, 0);
            let kept = take_mark().resend.unwrap().sent;
            controller.on_end_acks(now, in_flight, true, None);
            let overdue = [50, 70, 140].map(|millis| {
                controller.on_sent(now + Duration::from_millis(millis), 40, 0);
                take_mark().overdue
            });
            assert_eq!(overdue, [None, (in_flight > 0).then_some(kept..=kept), None]);
        }
    }

    #[test]
    fn a_probe_repeats_the_unacknowledged_packets_of_a_paced_write() {
        let now = Instant::now();
        let at = |millis| now + Duration::from_millis(millis);
        for (acked, expected) in
            [(None, vec![0, 6, 12]), (Some(0), vec![6, 12]), (Some(6), vec![12])]
        {
            let built = Arc::new(CongestionFactory).build(now, 1200).into_any();
            let mut controller = built.downcast::<CongestionController>().unwrap();
            controller.shared.min_rtt_us.store(40_000, Relaxed);
            controller.model.smoothed_rtt = Duration::from_millis(40);
            controller.shared.on_write(3000);
            // the last one is an ACK
            let transmits = [(0, 1200), (6, 1200), (12, 700), (20, 40)];
            for (millis, bytes) in transmits {
                controller.on_sent(at(millis), bytes, 0);
            }
            if let Some(millis) = acked {
                controller.tail = controller.tail.unwrap().after_ack(at(millis));
            }
            controller.on_sent(at(90), 40, 0);
            let overdue = take_mark().overdue.unwrap();
            let mut repeated = transmits.map(|(millis, _)| millis).to_vec();
            repeated.retain(|millis| overdue.contains(&at(*millis)));
            assert_eq!(repeated, expected);
        }
    }

    #[test]
    fn packets_beyond_the_window_do_not_delay_the_next_extra_packet() {
        let now = Instant::now();
        let built = Arc::new(CongestionFactory).build(now, 1200).into_any();
        let mut controller = built.downcast::<CongestionController>().unwrap();
        controller.model.smoothed_rtt = Duration::from_millis(40);
        controller.on_end_acks(now, 48_000, false, None);
        let limit =
            |millis| controller.limit_without_acks(now + Duration::from_millis(millis), 2400);
        assert_eq!([100, 300].map(limit), [2400, 50_400]);
    }

    #[test]
    fn on_a_long_path_everything_but_bulk_data_is_kept_for_a_failover() {
        let now = Instant::now();
        let built = Arc::new(CongestionFactory).build(now, 1200).into_any();
        let mut controller = built.downcast::<CongestionController>().unwrap();
        let handle = Arc::clone(&controller.shared);
        let mut kept = |bytes| {
            controller.on_sent(now, bytes, 0);
            take_mark().resend.map_or(0, |mark| mark.bytes)
        };
        assert_eq!(kept(100), 0);
        handle.min_rtt_us.store(80_000, Relaxed);
        assert_eq!([kept(12_000), kept(INITIAL_WINDOW / 2), kept(12_000)], [12_000, 0, 0]);
        handle.on_write(64 << 10);
        handle.on_write(3000 - 128);
        assert_eq!([kept(50), kept(2400), kept(12_000), kept(12_000)], [50, 2400, 600, 0]);
    }
}
