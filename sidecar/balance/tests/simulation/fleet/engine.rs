//! Runs a scenario as discrete events. Times are in seconds.

use super::measures::Timeline;
use super::scenario::{INCIDENT, REMOTE_ZONE, Scenario, Situation, Variant};
use crate::world::{REMOTE, Random, ZONE};
use causeway_balance::{
    Balancer, BalancerChoice, BalancerSettings, CallOutcome, EndpointCandidate, EndpointFault,
    LoadEstimator, LoadReport, LocalityTier, WaitingCall,
};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::{Duration, Instant};

const AT_ONCE: f64 = 0.0005;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Policy {
    Balanced,
    Random,
}

/// The first has the index of a client, and the others that of a call.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Start(usize),
    Arrive(usize),
    Respond(usize),
    Receive(usize),
    End(usize),
}

struct Call {
    client: usize,
    server: usize,
    began: f64,
    one_way: f64,
    choice: Option<BalancerChoice<usize>>,
    waiting: Option<WaitingCall>,
    /// `None` for a reset.
    outcome: Option<CallOutcome>,
    report: Option<LoadReport>,
    /// The time from an early response head to the end.
    body: Option<f64>,
}

impl Call {
    fn head(&self) -> CallOutcome {
        if self.body.is_some() {
            return CallOutcome::Succeeded;
        }
        self.outcome.unwrap_or(CallOutcome::Failed)
    }
}

/// The heaps hold the bits of times, which have the same order as the times.
struct Server {
    workers_free_at: BinaryHeap<Reverse<u64>>,
    calls_done_at: BinaryHeap<Reverse<u64>>,
    /// When the token bucket is full again.
    refilled_at: f64,
    estimator: LoadEstimator,
}

struct Engine<'a> {
    scenario: &'a Scenario,
    policy: Policy,
    /// Separate from `random`, so that both policies get the same calls.
    arrivals: Random,
    random: Random,
    epoch: Instant,
    time: f64,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    calls: Vec<Call>,
    servers: Vec<Server>,
    balancers: Vec<Balancer<usize>>,
    /// By the caller's zone.
    candidates: Vec<Vec<EndpointCandidate<usize>>>,
    timeline: Timeline,
}

pub(super) fn simulate(scenario: &Scenario, policy: Policy) -> Timeline {
    let mut engine = Engine::new(scenario, policy);
    (0..scenario.clients.len()).for_each(|client| engine.schedule_start(client));
    while let Some(Reverse((time, event))) = engine.events.pop() {
        engine.time = f64::from_bits(time);
        match event {
            Event::Start(client) => engine.start(client),
            Event::Arrive(call) => engine.arrive(call),
            Event::Respond(call) => engine.respond(call),
            Event::Receive(call) => engine.receive(call),
            Event::End(call) => engine.end(call),
        }
    }
    engine.timeline
}

fn candidates(scenario: &Scenario, from: usize) -> Vec<EndpointCandidate<usize>> {
    let candidate = |key: usize| EndpointCandidate {
        key,
        tier: match scenario.servers[key].zone {
            to if to == from => ZONE,
            to if to.max(from) == REMOTE_ZONE => REMOTE,
            _ => LocalityTier { distance: 1, ..ZONE },
        },
        weight: 100,
        healthy: true,
        reachable: true,
        connected: true,
        tried: false,
        takes_overflow: true,
        policy_digest: None,
    };
    (0..scenario.servers.len()).map(candidate).collect()
}

#[expect(clippy::cast_possible_truncation, reason = "rounds down")]
fn floor(value: f64) -> usize {
    value as usize
}

impl<'a> Engine<'a> {
    fn new(scenario: &'a Scenario, policy: Policy) -> Self {
        let mut random = Random::new(scenario.seed + (1 << 32));
        let balancer = |_| Balancer::new(BalancerSettings::default(), random.between(0.8, 1.2));
        let servers = scenario.servers.iter().map(|spec| Server {
            workers_free_at: vec![Reverse(spec.paused_until.to_bits()); spec.workers].into(),
            calls_done_at: BinaryHeap::new(),
            refilled_at: 0.0,
            estimator: LoadEstimator::default(),
        });
        Self {
            scenario,
            policy,
            balancers: scenario.clients.iter().map(balancer).collect(),
            arrivals: Random::new(!scenario.seed),
            random,
            epoch: Instant::now(),
            time: 0.0,
            events: BinaryHeap::new(),
            calls: Vec::new(),
            servers: servers.collect(),
            candidates: (0..=REMOTE_ZONE).map(|zone| candidates(scenario, zone)).collect(),
            timeline: Timeline(vec![Default::default(); scenario.seconds]),
        }
    }

    fn now(&self) -> Instant {
        self.epoch + self.scenario.duration(self.time)
    }

    fn schedule(&mut self, delay: f64, event: Event) {
        self.events.push(Reverse(((self.time + delay).to_bits(), event)));
    }

    fn schedule_start(&mut self, client: usize) {
        let spec = &self.scenario.clients[client];
        let rate = if self.is_incident() { spec.incident_rate } else { spec.rate };
        let is_spike = self.is_incident() && floor(self.time) < INCIDENT.start + 6;
        let rate = if is_spike { rate * self.scenario.spike } else { rate };
        let delay = self.arrivals.exponential() / rate;
        if floor(self.time + delay) < self.scenario.seconds {
            self.schedule(delay, Event::Start(client));
        }
    }

    fn is_incident(&self) -> bool {
        INCIDENT.contains(&floor(self.time))
    }

    fn start(&mut self, client: usize) {
        self.schedule_start(client);
        let now = self.now();
        let candidates = &self.candidates[self.scenario.clients[client].zone];
        let random = self.random.draws();
        let choice = match self.policy {
            Policy::Balanced => self.balancers[client].choose(candidates, now, random),
            Policy::Random => None,
        };
        let server = choice.map_or(floor(random[0] * candidates.len() as f64), |choice| choice.key);
        let one_way = [0.0001, 0.0005, 0.02][usize::from(candidates[server].tier.distance)];
        self.schedule(one_way, Event::Arrive(self.calls.len()));
        self.calls.push(Call {
            client,
            server,
            began: self.time,
            one_way,
            choice,
            waiting: None,
            outcome: None,
            report: None,
            body: None,
        });
    }

    fn arrive(&mut self, index: usize) {
        let Call { client, server, choice, .. } = self.calls[index];
        let (outcome, delay) = self.serve(client, server);
        self.calls[index].outcome = outcome;
        self.count(index, delay);
        let Some(choice) = choice else { return };
        let now = self.now();
        let estimator = &mut self.servers[server].estimator;
        if choice.tier != REMOTE {
            estimator.record_local_caller(now);
        }
        self.calls[index].waiting = Some(estimator.arrive(now));
        let round_trip = Duration::from_secs_f64(2.0 * self.calls[index].one_way);
        self.balancers[client].accepted(server, round_trip, now);
        if self.scenario.variant == Variant::EarlyHead && delay > AT_ONCE {
            self.calls[index].body = Some(delay - AT_ONCE);
            self.calls[index].report =
                Some(self.servers[server].estimator.early_report(client as u64, now));
            self.schedule(AT_ONCE + self.calls[index].one_way, Event::Receive(index));
        }
        self.schedule(delay, Event::Respond(index));
    }

    /// What the application does with a call, and how long that takes.
    fn serve(&mut self, client: usize, server: usize) -> (Option<CallOutcome>, f64) {
        let scenario = self.scenario;
        let spec = &scenario.servers[server];
        let mut work =
            scenario.work * (1.0 + scenario.variation * (self.random.exponential() - 1.0));
        let mut database = 0.0;
        if self.is_incident() {
            if self.random.unit() < spec.failing {
                let hangs = scenario.error == Some(CallOutcome::Abandoned);
                return (scenario.error, if hangs { scenario.timeout } else { AT_ONCE });
            }
            if scenario.situation == Situation::Quota && client == 0 {
                return (Some(CallOutcome::Throttled), AT_ONCE);
            }
            if scenario.situation == Situation::LongPolls && client.is_multiple_of(4) {
                return (Some(CallOutcome::Succeeded), self.random.between(0.0, 30.0));
            }
            work *= spec.slowdown;
            database = scenario.database * self.random.between(0.5, 1.5);
        }
        if scenario.cache_hits > 0.0 && self.random.unit() < scenario.cache_hits {
            return (Some(CallOutcome::Succeeded), AT_ONCE);
        }
        let server = &mut self.servers[server];
        if scenario.variant == Variant::ShedsByRate {
            if server.refilled_at > self.time + 0.2 {
                return (Some(CallOutcome::Throttled), AT_ONCE);
            }
            server.refilled_at =
                server.refilled_at.max(self.time) + 1.0 / (0.9 * scenario.capacity_of(spec));
        }
        while server.calls_done_at.peek().is_some_and(|done| done.0 <= self.time.to_bits()) {
            server.calls_done_at.pop();
        }
        if server.calls_done_at.len() >= spec.limit {
            return (Some(CallOutcome::Unavailable), AT_ONCE);
        }
        let free_at = server.workers_free_at.peek().map_or(0.0, |free| f64::from_bits(free.0));
        let patience = 4.0 * scenario.work;
        if scenario.variant == Variant::ShedsAfterWait && free_at > self.time + patience {
            return (Some(CallOutcome::Unavailable), patience);
        }
        server.workers_free_at.pop();
        let done = free_at.max(self.time) + work;
        server.workers_free_at.push(Reverse(done.to_bits()));
        server.calls_done_at.push(Reverse(done.to_bits()));
        match done + database - self.time {
            delay if delay > scenario.timeout => (Some(CallOutcome::Abandoned), scenario.timeout),
            delay => (Some(CallOutcome::Succeeded), delay),
        }
    }

    fn count(&mut self, index: usize, delay: f64) {
        let call = &self.calls[index];
        let zone = self.scenario.clients[call.client].zone;
        let counts = &mut self.timeline.0[floor(call.began)][zone];
        counts.calls += 1.0;
        counts.succeeded += f64::from(call.outcome == Some(CallOutcome::Succeeded));
        counts.left_zone += f64::from(self.scenario.servers[call.server].zone != zone);
        counts.to_first_server += f64::from(call.server == 0);
        counts.latency += delay + 2.0 * call.one_way;
    }

    fn respond(&mut self, index: usize) {
        let now = self.now();
        let call = &mut self.calls[index];
        let Some(waiting) = call.waiting else { return };
        let elapsed = self.scenario.duration((self.time - call.began - call.one_way).max(0.0));
        let outcome = call.outcome.unwrap_or(CallOutcome::Failed);
        let estimator = &mut self.servers[call.server].estimator;
        let report = estimator.finish(waiting, call.client as u64, outcome, elapsed, now);
        if call.body.is_some() {
            return;
        }
        if self.scenario.has_reports && call.outcome.is_some() && outcome != CallOutcome::Abandoned
        {
            call.report = Some(LoadReport::decode(&report.encode()));
        }
        let one_way = call.one_way;
        self.schedule(one_way, Event::Receive(index));
    }

    /// Tells the balancer what a sidecar would.
    fn receive(&mut self, index: usize) {
        let now = self.now();
        let call = &self.calls[index];
        let Some(choice) = &call.choice else { return };
        let balancer = &mut self.balancers[call.client];
        let elapsed = self.scenario.duration(self.time - call.began);
        let began = self.epoch + self.scenario.duration(call.began);
        let head = call.head();
        let mut outcome = balancer.end_wait(choice, head, elapsed, call.report, now);
        if let Some(body) = call.body {
            balancer.answered(choice.key, now);
            return self.schedule(body, Event::End(index));
        }
        let random = self.random.unit();
        match call.outcome {
            None => {
                balancer.failed(choice.key, EndpointFault::Broken, began, now, random);
            }
            Some(CallOutcome::Abandoned) => {
                outcome = CallOutcome::Failed;
                balancer.waited(choice.key, elapsed, now);
                balancer.failed(choice.key, EndpointFault::Hung, began, now, random);
            }
            Some(_) => balancer.answered(choice.key, now),
        }
        balancer.ended(choice, outcome, now);
    }

    /// Ends a call that had an early head.
    fn end(&mut self, index: usize) {
        let now = self.now();
        let call = &self.calls[index];
        let Some(choice) = &call.choice else { return };
        self.balancers[call.client].ended(choice, call.head(), now);
    }
}
