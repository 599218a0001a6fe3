//! The model as quinn drives it, and simplified versions of Linux's TCP senders.

use crate::congestion::model::CongestionModel;
use std::time::{Duration, Instant};

pub(super) const MTU: u16 = 1250;

pub(super) struct SimulatedPacket {
    pub flow: usize,
    pub sent: Instant,
    /// When the sender learns whether it `arrives`.
    pub due: Instant,
    pub arrives: bool,
    /// How many packets of its flow had been acknowledged when it was sent.
    pub delivered: u32,
}

/// Units are packets and seconds.
pub(super) trait SimulatedSender {
    fn on_result(&mut self, packet: &SimulatedPacket, in_flight: u32);

    /// The window.
    fn packets(&self) -> f64;

    fn pacing(&self, rtt: f64) -> f64 {
        1.25 * self.packets() / rtt
    }
}

impl SimulatedSender for CongestionModel {
    fn on_result(&mut self, packet: &SimulatedPacket, in_flight: u32) {
        if packet.arrives {
            self.on_ack(packet.due, packet.sent, MTU.into(), false);
            self.on_end_acks(packet.due, u64::from(in_flight + 1) * u64::from(MTU));
        } else {
            self.on_loss(packet.due, packet.sent, MTU.into());
        }
    }

    fn packets(&self) -> f64 {
        // quinn stays below the window
        u32::try_from((self.window() - 1) / u64::from(MTU)).unwrap().into()
    }
}

/// RFC 9438 after the slow start, without the Reno-friendly region.
pub(super) struct SimulatedCubic {
    window: f64,
    maximum: f64,
    reduced_at: Instant,
}

impl SimulatedCubic {
    pub(super) fn new(now: Instant, window: f64) -> Self {
        Self { window, maximum: window / 0.7, reduced_at: now }
    }
}

impl SimulatedSender for SimulatedCubic {
    fn on_result(&mut self, packet: &SimulatedPacket, _: u32) {
        if !packet.arrives && packet.sent > self.reduced_at {
            (self.maximum, self.reduced_at) = (self.window, packet.due);
        }
        let time = (packet.due - self.reduced_at).as_secs_f64() - (self.maximum * 0.75).cbrt();
        self.window = (self.maximum + 0.4 * time.powi(3)).max(2.0);
    }

    fn packets(&self) -> f64 {
        self.window
    }
}

/// BBR version 1 after the startup. It ignores loss.
pub(super) struct SimulatedBbr {
    min_rtt: Duration,
    /// The highest delivery rate of each recent round, the newest first.
    rates: [f64; 10],
    delivered: u32,
    round_ends: u32,
    phase: usize,
    phase_began: Instant,
    /// When it next measures the RTT with four packets in flight.
    pause_at: Instant,
    is_paused: bool,
}

impl SimulatedBbr {
    pub(super) fn new(now: Instant, min_rtt: Duration, window: f64) -> Self {
        Self {
            min_rtt,
            rates: [window / min_rtt.as_secs_f64(); 10],
            delivered: 0,
            round_ends: 0,
            phase: 2,
            phase_began: now,
            pause_at: now + Duration::from_secs(10),
            is_paused: false,
        }
    }

    fn bandwidth(&self) -> f64 {
        self.rates.into_iter().fold(0.0, f64::max)
    }
}

impl SimulatedSender for SimulatedBbr {
    fn on_result(&mut self, packet: &SimulatedPacket, _: u32) {
        let now = packet.due;
        let rtt = packet.due - packet.sent;
        self.delivered += u32::from(packet.arrives);
        if packet.delivered >= self.round_ends {
            self.rates.rotate_right(1);
            (self.rates[0], self.round_ends) = (0.0, self.delivered);
        }
        let rate = f64::from(self.delivered - packet.delivered) / rtt.as_secs_f64();
        self.rates[0] = self.rates[0].max(rate);
        if now > self.phase_began + self.min_rtt {
            (self.phase, self.phase_began) = ((self.phase + 1) % 8, now);
        }
        if now > self.pause_at + Duration::from_millis(300) {
            self.pause_at = now + Duration::from_secs(10);
        }
        self.is_paused = now > self.pause_at;
    }

    fn packets(&self) -> f64 {
        4.0 + if self.is_paused { 0.0 } else { 2.0 * self.bandwidth() * self.min_rtt.as_secs_f64() }
    }

    fn pacing(&self, _: f64) -> f64 {
        0.99 * self.bandwidth() * [1.25, 0.75].get(self.phase).unwrap_or(&1.0)
    }
}
