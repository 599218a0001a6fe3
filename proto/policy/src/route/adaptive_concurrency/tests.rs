//! Tests of the adaptive limit against a simulated server, in virtual time.

#![expect(clippy::cast_possible_truncation, reason = "times of seconds, in microseconds")]

use super::*;
use std::collections::{BTreeSet, VecDeque};

/// A server that processes up to `workers` requests at once and queues the rest.
struct Server {
    workers: usize,
    /// The mean service time, in microseconds.
    service: u64,
    /// The completion time, arrival time and number of each request in progress.
    working: BTreeSet<(u64, u64, u64)>,
    waiting: VecDeque<(u64, u64)>,
}

struct Simulation {
    start: Instant,
    now: u64,
    limit: AdaptiveLimit,
    server: Server,
    random: u64,
    count: u64,
    turned_away: u64,
}

/// The result of a run: responses per second and their mean latency in milliseconds.
#[derive(Debug)]
struct Seen {
    rate: f64,
    ms: f64,
}

impl Simulation {
    fn new(workers: usize, service_ms: u64) -> Self {
        let start = Instant::now();
        let server = Server {
            workers,
            service: service_ms * 1000,
            working: BTreeSet::new(),
            waiting: VecDeque::new(),
        };
        Self {
            start,
            now: 0,
            limit: AdaptiveLimit::new(start),
            server,
            random: 7,
            count: 0,
            turned_away: 0,
        }
    }

    fn random(&mut self) -> f64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Sends Poisson arrivals at `rate` per second for `seconds`. Refused requests are not retried.
    fn run(&mut self, seconds: u64, rate: f64) -> Seen {
        let end = self.now + seconds * 1_000_000;
        let mut next = self.now;
        let mut answers = 0_u64;
        let mut total = 0_u64;
        while self.now < end {
            let done = self.server.working.first().copied().filter(|(at, ..)| *at <= next);
            if let Some(first @ (at, came, _)) = done {
                self.now = at;
                self.server.working.remove(&first);
                answers += 1;
                total += at - came;
                self.limit.record_response(
                    Duration::from_micros(at - came),
                    self.start + Duration::from_micros(at),
                );
            } else {
                self.now = next;
                next += (-(1.0 - self.random()).ln() * 1e6 / rate) as u64;
                if self.limit.admit() {
                    self.count += 1;
                    self.server.waiting.push_back((self.now, self.count));
                } else {
                    self.turned_away += 1;
                }
            }
            self.work();
        }
        Seen { rate: answers as f64 / seconds as f64, ms: total as f64 / answers as f64 / 1000.0 }
    }

    fn work(&mut self) {
        while self.server.working.len() < self.server.workers {
            let Some((came, count)) = self.server.waiting.pop_front() else { return };
            // Between 0.5 and 1.5 times the mean.
            let takes = self.server.service as f64 * (0.5 + self.random());
            self.server.working.insert((self.now + takes as u64, came, count));
        }
    }
}

#[test]
fn the_limit_converges_on_the_servers_capacity() {
    for (workers, ms) in [(20, 20), (100, 100), (5, 5), (400, 200)] {
        let mut simulation = Simulation::new(workers, ms);
        let capacity = workers as f64 * 1000.0 / ms as f64;
        simulation.run(10, 3.0 * capacity);
        let seen = simulation.run(20, 3.0 * capacity);
        let limit = simulation.limit.limit();
        assert!(seen.rate > 0.93 * capacity, "{workers} workers: {seen:?}, limit {limit}");
        assert!(seen.ms < 2.0 * ms as f64, "{workers} workers: {seen:?}, limit {limit}");
    }
}

#[test]
fn the_limit_follows_changes_in_capacity() {
    // The 40 workers handle 1000 requests per second.
    let mut simulation = Simulation::new(40, 40);
    simulation.run(10, 3000.0);
    let before = simulation.limit.limit();
    simulation.server.workers = 10;
    simulation.run(2, 3000.0);
    let less = simulation.run(20, 3000.0);
    assert!(simulation.limit.limit() < before / 2, "from {before} to {}", simulation.limit.limit());
    assert!(less.rate > 230.0 && less.ms < 80.0, "{less:?}");
    simulation.server.workers = 40;
    simulation.run(2, 3000.0);
    let back = simulation.run(20, 3000.0);
    assert!(back.rate > 930.0 && back.ms < 80.0, "{back:?}");
}

#[test]
fn the_limit_adapts_to_a_higher_base_latency() {
    let mut simulation = Simulation::new(40, 40);
    simulation.run(10, 3000.0);
    simulation.server.service = 120_000;
    // At first the higher latency looks like queueing.
    simulation.run(12, 3000.0);
    let slow = simulation.run(20, 3000.0);
    assert!(slow.rate > 300.0 && slow.ms < 240.0, "{slow:?}, limit {}", simulation.limit.limit());
}

#[test]
fn no_request_is_rejected_below_capacity() {
    let mut simulation = Simulation::new(100, 40);
    // A quarter of the server's capacity.
    simulation.run(2, 625.0);
    simulation.turned_away = 0;
    simulation.run(60, 625.0);
    assert_eq!(simulation.turned_away, 0, "limit {}", simulation.limit.limit());
    assert!(
        simulation.limit.limit() < 150,
        "it does not grow unused: {}",
        simulation.limit.limit()
    );
}

#[test]
fn losses_shrink_the_limit_to_its_minimum() {
    let now = Instant::now();
    let mut limit = AdaptiveLimit::new(now);
    for ms in 0..20_000 {
        if limit.admit() {
            limit.record_loss(now + Duration::from_millis(ms));
        }
    }
    assert_eq!(limit.limit(), 4);
    assert!((0..4).all(|_| limit.admit()) && !limit.admit());
    limit.record_cancel();
    assert!(limit.admit());
}
