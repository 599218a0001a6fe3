//! A link with a queue, shared by senders with unlimited data.

use super::senders::{MTU, SimulatedPacket, SimulatedSender};
use crate::congestion::model::CongestionModel;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

const SEED: u64 = 27;
pub(super) const MS: Duration = Duration::from_millis(1);
pub(super) const RTT: Duration = Duration::from_millis(80);
const STEP: Duration = Duration::from_micros(500);

#[derive(Clone, Copy, Default)]
struct SimulatedFlow {
    in_flight: u32,
    delivered: u32,
    sent: u32,
    /// The packets that pacing allows.
    credit: f64,
}

/// The default is 100 Mbit/s: 800 packets per round trip.
pub(super) struct Bottleneck {
    pub model: CongestionModel,
    pub now: Instant,
    pub packet_time: Duration,
    pub rtt: Duration,
    others: Vec<Box<dyn SimulatedSender>>,
    /// Of the model, then of the others.
    flows: Vec<SimulatedFlow>,
    model_starts: Instant,
    max_queue: Duration,
    loss: f64,
    random: StdRng,
    busy_until: Instant,
    smoothed_rtt: Duration,
    in_flight: VecDeque<SimulatedPacket>,
    /// The queueing delay at each step.
    delays: Vec<Duration>,
}

/// The model's percentages of the link's capacity and of its packets, and the mean queueing delay.
#[derive(Debug)]
pub(super) struct Usage {
    pub goodput: u128,
    pub lost: u32,
    pub queue: Duration,
}

/// The result of all senders together.
#[derive(Debug)]
pub(super) struct SharedUsage {
    /// Packets sent per packet delivered.
    pub cost: f64,
    pub utilization: f64,
    /// Jain's index.
    pub fairness: f64,
    pub p99_queue: Duration,
}

impl Bottleneck {
    pub(super) fn new(max_queue: Duration, loss: f64) -> Self {
        println!("seed {SEED}");
        let now = Instant::now();
        Self {
            model: CongestionModel::new(now, MTU),
            now,
            packet_time: MS / 10,
            rtt: RTT,
            others: Vec::new(),
            flows: vec![SimulatedFlow::default()],
            model_starts: now,
            max_queue,
            loss,
            random: StdRng::seed_from_u64(SEED),
            busy_until: now,
            smoothed_rtt: RTT,
            in_flight: VecDeque::new(),
            delays: Vec::new(),
        }
    }

    /// Lets `other` send for `lead` before the model continues.
    pub(super) fn share_with(&mut self, other: impl SimulatedSender + 'static, lead: Duration) {
        self.others.push(Box::new(other));
        self.flows.push(SimulatedFlow::default());
        self.run_others(lead);
    }

    /// Runs without the model.
    pub(super) fn run_others(&mut self, time: Duration) -> SharedUsage {
        let before = self.flows.clone();
        self.delays.clear();
        self.model_starts = self.now + time + STEP * 2;
        self.run(time);
        self.delays.sort();
        let flows = || self.flows.iter().zip(&before).skip(1);
        let shares = || flows().map(|(now, then)| f64::from(now.delivered - then.delivered));
        let sent: u32 = flows().map(|(now, then)| now.sent - then.sent).sum();
        let total: f64 = shares().sum();
        let squares: f64 = shares().map(|share| share * share).sum();
        SharedUsage {
            cost: f64::from(sent) / total,
            utilization: total * self.packet_time.div_duration_f64(time),
            fairness: total * total / squares / flows().count() as f64,
            p99_queue: self.delays[self.delays.len() * 99 / 100],
        }
    }

    pub(super) fn stop_others(&mut self) {
        self.flows.truncate(1);
        self.in_flight.retain(|packet| packet.flow == 0);
    }

    fn sender(&mut self, flow: usize) -> &mut dyn SimulatedSender {
        if flow == 0 { &mut self.model } else { &mut *self.others[flow - 1] }
    }

    pub(super) fn run(&mut self, time: Duration) -> Usage {
        let end = self.now + time;
        let mut acked = 0;
        let mut lost = 0;
        let mut queue = Duration::ZERO;
        while self.now < end {
            self.now += STEP;
            while let Some(packet) = self.in_flight.pop_front_if(|packet| packet.due <= self.now) {
                let flow = &mut self.flows[packet.flow];
                flow.in_flight -= 1;
                flow.delivered += u32::from(packet.arrives);
                let in_flight = flow.in_flight;
                let rtt = packet.due - packet.sent;
                self.smoothed_rtt = (self.smoothed_rtt * 7 + rtt) / 8;
                self.sender(packet.flow).on_result(&packet, in_flight);
                if packet.flow == 0 && packet.arrives {
                    (acked, queue) = (acked + 1, queue + rtt.saturating_sub(self.rtt));
                }
                lost += u32::from(packet.flow == 0 && !packet.arrives);
            }
            self.send();
            self.delays.push(self.busy_until.saturating_duration_since(self.now));
        }
        Usage {
            goodput: (self.packet_time * acked * 100).as_micros() / time.as_micros().max(1),
            lost: lost * 100 / (acked + lost).max(1),
            queue: queue / acked.max(1),
        }
    }

    fn send(&mut self) {
        let mut due = Vec::new();
        let rtt = self.smoothed_rtt.as_secs_f64();
        for index in usize::from(self.now < self.model_starts)..self.flows.len() {
            let window = self.sender(index).packets();
            let rate = self.sender(index).pacing(rtt);
            let flow = &mut self.flows[index];
            flow.credit = flow.credit.min(1.0) + rate * STEP.as_secs_f64();
            while flow.credit >= 1.0 && f64::from(flow.in_flight + 1) <= window {
                (flow.credit, flow.in_flight) = (flow.credit - 1.0, flow.in_flight + 1);
                flow.sent += 1;
                due.push(index);
            }
        }
        due.shuffle(&mut self.random);
        for flow in due {
            let sent = self.now;
            let start = self.busy_until.max(self.now);
            let arrives = !self.random.random_bool(self.loss) && start - sent <= self.max_queue;
            self.busy_until = if arrives { start + self.packet_time } else { start };
            let due = self.busy_until + self.rtt;
            let delivered = self.flows[flow].delivered;
            self.in_flight.push_back(SimulatedPacket { flow, sent, due, arrives, delivered });
        }
    }
}
