//! Generates servers, clients and an incident from a seed.

use crate::world::Random;
use causeway_balance::CallOutcome;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

pub(super) const SECONDS: usize = 60;
pub(super) const INCIDENT: Range<usize> = 10..50;
/// Zones 0 to 2 form one region. This one is another region, 40 ms away.
pub(super) const REMOTE_ZONE: usize = 3;
const CLIENTS: usize = 500;

/// What happens during the incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Situation {
    Calm,
    FailingReplica,
    FailingZone,
    SlowReplica,
    ZoneOverload,
    RegionOverload,
    SlowDatabase,
    CommonError,
    LongPolls,
    Quota,
}

pub(super) const SITUATIONS: [Situation; 10] = [
    Situation::Calm,
    Situation::FailingReplica,
    Situation::FailingZone,
    Situation::SlowReplica,
    Situation::ZoneOverload,
    Situation::RegionOverload,
    Situation::SlowDatabase,
    Situation::CommonError,
    Situation::LongPolls,
    Situation::Quota,
];

/// What makes the load of a service harder to see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    Plain,
    /// Further calls need no worker.
    CacheHits,
    /// The response head is sent before the call waits for a worker.
    EarlyHead,
    /// A call takes 15 s, and all other times grow alike.
    SlowResponses,
    /// A token bucket admits 90% of the capacity.
    ShedsByRate,
    /// A call is rejected when it has waited for four times the usual work.
    ShedsAfterWait,
    NoReports,
    /// Two calls can wait for a worker.
    ShortQueue,
}

pub(super) const VARIANTS: [Variant; 8] = [
    Variant::Plain,
    Variant::CacheHits,
    Variant::EarlyHead,
    Variant::SlowResponses,
    Variant::ShedsByRate,
    Variant::ShedsAfterWait,
    Variant::NoReports,
    Variant::ShortQueue,
];

/// Workers behind a first-in, first-out queue.
#[derive(Clone, Debug)]
pub(super) struct ServerSpec {
    pub(super) zone: usize,
    pub(super) workers: usize,
    /// It sheds calls that find this many others.
    pub(super) limit: usize,
    /// During the incident: the share of calls that fail at once, and a factor on the work.
    pub(super) failing: f64,
    pub(super) slowdown: f64,
    /// It does no work before this time.
    pub(super) paused_until: f64,
}

impl ServerSpec {
    pub(super) fn new(zone: usize, workers: usize) -> Self {
        Self { zone, workers, limit: usize::MAX, failing: 0.0, slowdown: 1.0, paused_until: 0.0 }
    }
}

/// Poisson arrivals, in calls per second.
#[derive(Clone, Debug)]
pub(super) struct ClientSpec {
    pub(super) zone: usize,
    pub(super) rate: f64,
    pub(super) incident_rate: f64,
}

#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    pub(super) situation: Situation,
    pub(super) variant: Variant,
    /// The share of calls that need no worker.
    pub(super) cache_hits: f64,
    pub(super) seconds: usize,
    pub(super) servers: Vec<ServerSpec>,
    pub(super) clients: Vec<ClientSpec>,
    /// The mean work per call in seconds, and the share of it that is exponentially distributed.
    pub(super) work: f64,
    pub(super) variation: f64,
    /// How failing servers answer; `None` for a reset, and `Abandoned` for a hang.
    pub(super) error: Option<CallOutcome>,
    /// The delay in seconds that a database adds during the incident.
    pub(super) database: f64,
    /// Callers give up after this long, except in long polls. The server still does the work.
    pub(super) timeout: f64,
    /// A factor on the rates in the first 6 s of the incident.
    pub(super) spike: f64,
    pub(super) has_reports: bool,
    /// The balancers see all times this much longer, so that slow services get enough calls.
    pub(super) time_scale: f64,
}

impl Scenario {
    /// A scenario without servers and clients.
    pub(super) fn new(seed: u64, situation: Situation) -> Self {
        Self {
            seed,
            situation,
            variant: Variant::Plain,
            cache_hits: 0.0,
            seconds: SECONDS,
            servers: Vec::new(),
            clients: Vec::new(),
            work: 0.05,
            variation: 0.0,
            error: Some(CallOutcome::Unavailable),
            database: 0.0,
            timeout: 2.0,
            spike: 1.0,
            has_reports: true,
            time_scale: 1.0,
        }
    }

    #[expect(clippy::cast_possible_truncation, reason = "small numbers")]
    pub(super) fn generate(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut scenario = Self::new(seed, SITUATIONS[seed as usize % SITUATIONS.len()]);
        scenario.variant = VARIANTS[seed as usize / SITUATIONS.len() % VARIANTS.len()];
        scenario.has_reports = scenario.variant != Variant::NoReports;
        if scenario.variant == Variant::CacheHits {
            scenario.cache_hits = random.between(0.2, 0.7);
        }
        scenario.work = random.between(0.01, 0.1);
        scenario.variation = random.unit();
        let errors = [CallOutcome::Failed, CallOutcome::Unavailable, CallOutcome::Throttled];
        scenario.error = errors.get(random.below(4) as usize).copied();
        let limit_per_worker = [usize::MAX, usize::MAX, 2, 5][random.below(4) as usize];
        for zone in 0..=REMOTE_ZONE {
            let count = 1 + random.below(3);
            let capacity =
                random.between(400.0, 800.0) * if zone == REMOTE_ZONE { 3.0 } else { 1.0 };
            for _ in 0..count {
                let capacity = capacity / count as f64 * random.between(0.8, 1.2);
                let workers = ((capacity * scenario.work) as usize).max(3);
                let limit = match scenario.variant {
                    Variant::ShortQueue => workers + 2,
                    Variant::ShedsByRate | Variant::ShedsAfterWait => usize::MAX,
                    _ => workers.saturating_mul(limit_per_worker),
                };
                scenario.servers.push(ServerSpec { limit, ..ServerSpec::new(zone, workers) });
            }
            let utilization = if zone == REMOTE_ZONE { 0.1 } else { random.between(0.3, 0.5) };
            scenario.add_clients(zone, utilization, &mut random);
        }
        scenario.add_incident(&mut random);
        scenario
    }

    /// How long simulated `seconds` are for the balancers and estimators.
    pub(super) fn duration(&self, seconds: f64) -> Duration {
        let scale = if self.variant == Variant::SlowResponses { 15.0 / self.work } else { 1.0 };
        Duration::from_secs_f64(seconds * scale * self.time_scale)
    }

    /// The busiest client calls about 20 times as often as the quietest.
    fn add_clients(&mut self, zone: usize, utilization: f64, random: &mut Random) {
        let weights: Vec<f64> = (0..CLIENTS / 4).map(|_| 20_f64.powf(random.unit())).collect();
        let scale = self.capacity(&(zone..zone + 1)) * utilization / weights.iter().sum::<f64>();
        for weight in weights {
            let rate = weight * scale;
            self.clients.push(ClientSpec { zone, rate, incident_rate: rate });
        }
    }

    fn add_incident(&mut self, random: &mut Random) {
        let failing = random.between(0.05, 1.5).min(1.0);
        match self.situation {
            Situation::Calm | Situation::LongPolls => {}
            Situation::Quota => self.clients[0].incident_rate = 50.0,
            Situation::FailingReplica => self.servers[0].failing = failing,
            Situation::FailingZone => {
                let zone = self.servers.iter_mut().filter(|server| server.zone == 0);
                zone.for_each(|server| server.failing = failing);
            }
            Situation::SlowReplica => self.servers[0].slowdown = random.between(2.0, 8.0),
            Situation::ZoneOverload => self.overload(&(0..1), random.between(1.1, 2.5)),
            Situation::RegionOverload => self.overload(&(0..REMOTE_ZONE), random.between(1.0, 1.5)),
            Situation::SlowDatabase => self.database = self.work * random.between(2.0, 10.0),
            Situation::CommonError => {
                self.servers.iter_mut().for_each(|server| server.failing = failing / 2.0);
            }
        }
    }

    fn overload(&mut self, zones: &Range<usize>, utilization: f64) {
        let inside = |client: &&mut ClientSpec| zones.contains(&client.zone);
        let usual: f64 = self.clients.iter_mut().filter(inside).map(|client| client.rate).sum();
        let factor = self.capacity(zones) * utilization / usual;
        self.clients.iter_mut().filter(inside).for_each(|client| client.incident_rate *= factor);
    }

    fn capacity(&self, zones: &Range<usize>) -> f64 {
        let servers = self.servers.iter().filter(|server| zones.contains(&server.zone));
        servers.map(|server| self.capacity_of(server)).sum()
    }

    /// In calls per second, outside the incident.
    pub(super) fn capacity_of(&self, server: &ServerSpec) -> f64 {
        server.workers as f64 / self.work / (1.0 - self.cache_hits)
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, situation, variant, work, error, .. } = self;
        write!(f, "seed {seed}, {situation:?}, {variant:?}, {work:.3} s, {error:?}, zone:workers")?;
        for server in &self.servers {
            write!(f, " {}:{}", server.zone, server.workers)?;
        }
        match self.servers[0].limit {
            usize::MAX => Ok(()),
            limit => write!(f, ", first limit {limit}"),
        }
    }
}
