//! Up to 256 senders on generated links, beside as many senders with cubic.

use super::bottleneck::{Bottleneck, MS, SharedUsage};
use super::senders::{MTU, SimulatedCubic};
use crate::congestion::model::CongestionModel;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
struct Scenario {
    senders: u32,
    mbit: u32,
    rtt: Duration,
    queue: Duration,
}

#[derive(Clone, Copy, PartialEq)]
enum Algorithm {
    Cubic,
    Model,
    Background,
}

impl Scenario {
    fn generate(seed: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let rtt = MS * random.random_range(10..=150);
        Self {
            senders: 1 << random.random_range(0..=8),
            mbit: 5 << random.random_range(0..=5),
            rtt,
            queue: rtt * (1 << random.random_range(0..=5)) / 8,
        }
    }

    fn start(self, algorithm: Algorithm) -> Bottleneck {
        let mut link = Bottleneck::new(self.queue, 0.0);
        link.packet_time = 10 * MS / self.mbit;
        link.rtt = self.rtt;
        for _ in 0..self.senders {
            let lead = 2_000 * MS / self.senders;
            let mut model = CongestionModel::new(link.now, MTU);
            if algorithm == Algorithm::Background {
                model.set_background(link.now);
            }
            match algorithm {
                Algorithm::Cubic => link.share_with(SimulatedCubic::new(link.now, 10.0), lead),
                _ => link.share_with(model, lead),
            }
        }
        link.run_others(10_000 * MS);
        link
    }

    fn run(self, algorithm: Algorithm) -> SharedUsage {
        self.start(algorithm).run_others(20_000 * MS)
    }
}

#[test]
fn senders_waste_little_more_than_cubic_and_share_the_link() {
    let seeds = std::env::var("SEEDS").map_or(6, |text| text.parse().unwrap());
    let mut fairness = Vec::new();
    let mut worst: f64 = 0.0;
    for seed in 0..seeds {
        let scenario = Scenario::generate(seed);
        let cubic = scenario.run(Algorithm::Cubic);
        let model = scenario.run(Algorithm::Model);
        println!("seed {seed}: {scenario:?}, {model:.2?}, cubic {cubic:.2?}");
        worst = worst.max(model.cost / cubic.cost);
        fairness.push(model.fairness);
    }
    fairness.sort_by(f64::total_cmp);
    let median = fairness[fairness.len() / 2];
    println!("worst cost {worst:.2} of cubic's; fairness {median:.2}, worst {:.2}", fairness[0]);
    assert!(worst <= 1.25 && median >= 0.8);
}

#[test]
fn senders_share_a_short_queue_with_loss_that_cubic_survives() {
    for senders in [4, 8, 16] {
        let scenario = Scenario { senders, mbit: 23, rtt: 40 * MS, queue: 10 * MS };
        let usage = scenario.run(Algorithm::Model);
        assert!(usage.cost < 1.065 && usage.fairness > 0.6, "{senders}: {usage:.3?}");
    }
}

#[test]
fn background_senders_fill_a_free_link_without_a_queue_and_yield_to_others() {
    for senders in [1, 4, 32] {
        let scenario = Scenario { senders, mbit: 50, rtt: 40 * MS, queue: 100 * MS };
        let mut link = scenario.start(Algorithm::Background);
        let alone = link.run_others(30_000 * MS);
        link.run(5_000 * MS);
        let foreground = link.run(10_000 * MS);
        println!("{senders}: {alone:.2?}, then {foreground:?}");
        assert!(alone.utilization >= 0.85 && alone.p99_queue < 15 * MS);
        assert!(foreground.goodput >= 65);
    }
}
