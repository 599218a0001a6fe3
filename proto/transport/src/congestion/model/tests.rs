//! Runs the model against a simulated bottleneck, in virtual time.

use super::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::VecDeque;

const SEED: u64 = 27;
const MTU: u16 = 1250;
const MS: Duration = Duration::from_millis(1);
const RTT: Duration = Duration::from_millis(80);
const STEP: Duration = Duration::from_micros(500);

/// One sender with unlimited data, paced like quinn. The default is 100 Mbit/s: 800 packets per
/// round trip.
struct Bottleneck {
    model: CongestionModel,
    now: Instant,
    packet_time: Duration,
    rtt: Duration,
    max_queue: Duration,
    loss: f64,
    random: StdRng,
    busy_until: Instant,
    /// When each packet was sent, when its fate is known, and whether it arrived.
    in_flight: VecDeque<(Instant, Instant, bool)>,
}

/// Percentages of the link's capacity and of the packets sent, and the mean queueing delay.
#[derive(Debug)]
struct Usage {
    goodput: u128,
    lost: u128,
    queue: Duration,
}

impl Bottleneck {
    fn new(max_queue: Duration, loss: f64) -> Self {
        println!("seed {SEED}");
        let (now, random) = (Instant::now(), StdRng::seed_from_u64(SEED));
        let (model, in_flight) = (CongestionModel::new(now, MTU), VecDeque::new());
        Self {
            model,
            now,
            packet_time: MS / 10,
            rtt: RTT,
            max_queue,
            loss,
            random,
            busy_until: now,
            in_flight,
        }
    }

    fn run(&mut self, time: Duration) -> Usage {
        let (end, mut acked, mut lost, mut queue) = (self.now + time, 0u32, 0u32, Duration::ZERO);
        while self.now < end {
            self.now += STEP;
            while let Some((sent, _, arrived)) =
                self.in_flight.pop_front_if(|(_, due, _)| *due <= self.now)
            {
                if arrived {
                    self.model.on_ack(self.now, sent, MTU.into(), false);
                    self.model.on_end_acks(self.now, self.in_flight.len() as u64 * u64::from(MTU));
                    (acked, queue) =
                        (acked + 1, queue + (self.now - sent).saturating_sub(self.rtt));
                } else {
                    self.model.on_loss(self.now, sent, MTU.into());
                    lost += 1;
                }
            }
            self.send();
        }
        Usage {
            goodput: (self.packet_time * acked * 100).as_micros() / time.as_micros(),
            lost: (lost * 100 / (acked + lost)).into(),
            queue: queue / acked,
        }
    }

    fn send(&mut self) {
        let window = usize::try_from(self.model.window() / u64::from(MTU)).unwrap();
        let steps = usize::try_from(self.rtt.as_micros() / STEP.as_micros()).unwrap();
        for _ in 0..window.saturating_sub(self.in_flight.len()).min(window * 5 / 4 / steps + 1) {
            let start = self.busy_until.max(self.now);
            let arrives = !self.random.random_bool(self.loss) && start - self.now <= self.max_queue;
            self.busy_until = if arrives { start + self.packet_time } else { start };
            self.in_flight.push_back((self.now, self.busy_until + self.rtt, arrives));
        }
    }
}

#[test]
fn random_loss_does_not_reduce_the_goodput() {
    for loss in [0.0, 0.001, 0.01, 0.05] {
        let mut link = Bottleneck::new(RTT * 2 / 5, loss);
        link.run(RTT * 20);
        let usage = link.run(30_000 * MS);
        assert!(usage.goodput >= 95, "{loss}: {usage:?}");
    }
}

#[test]
fn the_link_is_full_after_five_round_trips() {
    let mut link = Bottleneck::new(RTT, 0.0);
    link.run(RTT * 5);
    let usage = link.run(RTT * 5);
    assert!(usage.goodput >= 90, "{usage:?}");
}

#[test]
fn a_deep_buffer_is_not_filled_even_after_minutes() {
    let mut link = Bottleneck::new(RTT * 10, 0.0);
    link.run(120_000 * MS);
    let usage = link.run(20_000 * MS);
    assert!(usage.goodput >= 95 && usage.queue <= RTT / 5, "{usage:?}");
}

#[test]
fn a_shallow_buffer_causes_little_loss() {
    let mut link = Bottleneck::new(2 * MS, 0.0);
    link.run(RTT * 30);
    let usage = link.run(30_000 * MS);
    // quinn paces at 1.25 times the window's rate, so only 80 % of the link is free of loss
    assert!(usage.goodput >= 70 && usage.lost <= 1, "{usage:?}");
}

#[test]
fn the_window_follows_changes_of_the_path() {
    let mut link = Bottleneck::new(RTT / 2, 0.0);
    link.run(3_000 * MS);
    for (packet_time, rtt, settle) in [(MS, RTT, 4), (MS / 10, RTT, 4), (MS / 10, RTT * 3, 16)] {
        (link.packet_time, link.rtt) = (packet_time, rtt);
        link.run(settle * 1_000 * MS);
        let usage = link.run(5_000 * MS);
        assert!(usage.goodput >= 90 && usage.lost <= 2, "{packet_time:?}, {rtt:?}: {usage:?}");
    }
}

#[test]
fn a_sender_without_data_keeps_its_window() {
    let mut link = Bottleneck::new(RTT, 0.0);
    link.run(3_000 * MS);
    for _ in 0..500 {
        link.now += RTT;
        link.model.on_ack(link.now, link.now - RTT, 100, false);
        link.model.on_end_acks(link.now, 100);
        assert!(link.model.window() >= 850_000, "{}", link.model.window());
    }
}

#[test]
fn small_messages_and_their_loss_do_not_end_the_startup() {
    let mut link = Bottleneck::new(RTT, 0.0);
    for round in 0..20 {
        link.now += RTT;
        link.model.on_ack(link.now, link.now - RTT, 100, false);
        link.model.on_end_acks(link.now, 100);
        if round == 10 {
            link.model.on_loss(link.now, link.now - RTT, 50_000);
        }
    }
    link.run(RTT * 6);
    let usage = link.run(RTT * 5);
    assert!(usage.goodput >= 90, "{usage:?}");
}
