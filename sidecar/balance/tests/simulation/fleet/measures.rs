//! What a run achieved, and what was possible.

use super::scenario::{INCIDENT, REMOTE_ZONE, SECONDS, Scenario, Situation};
use std::fmt;
use std::ops::Range;

/// Counts of calls.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) calls: f64,
    pub(super) succeeded: f64,
    pub(super) left_zone: f64,
    pub(super) to_first_server: f64,
    /// The sum of the latencies in seconds.
    pub(super) latency: f64,
}

impl Counts {
    pub(super) fn success(self) -> f64 {
        100.0 * self.succeeded / self.calls
    }

    pub(super) fn moved(self) -> f64 {
        100.0 * self.left_zone / self.calls
    }

    fn plus(self, other: &Self) -> Self {
        Self {
            calls: self.calls + other.calls,
            succeeded: self.succeeded + other.succeeded,
            left_zone: self.left_zone + other.left_zone,
            to_first_server: self.to_first_server + other.to_first_server,
            latency: self.latency + other.latency,
        }
    }
}

/// Counts by the second in which a call began, and by the caller's zone.
pub(super) struct Timeline(pub(super) Vec<[Counts; REMOTE_ZONE + 1]>);

impl Timeline {
    pub(super) fn total(&self, seconds: Range<usize>) -> Counts {
        self.0[seconds].iter().flatten().fold(Counts::default(), Counts::plus)
    }

    pub(super) fn of_zone(&self, zone: usize, seconds: Range<usize>) -> Counts {
        self.0[seconds].iter().map(|zones| &zones[zone]).fold(Counts::default(), Counts::plus)
    }

    /// How much the share of calls that leave zone 0 goes back and forth, in points per second: its
    /// total variation without its net change. Sampling noise alone gives up to 5.
    pub(super) fn oscillation(&self, seconds: Range<usize>) -> f64 {
        let shares: Vec<f64> = self.0[seconds].iter().map(|zones| zones[0].moved()).collect();
        let steps = || shares.windows(2).map(|pair| pair[1] - pair[0]);
        (steps().map(f64::abs).sum::<f64>() - steps().sum::<f64>().abs()) / steps().len() as f64
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "zone 0, each second, % success/% moved/ms:")?;
        for [counts, ..] in &self.0 {
            let millis = 1000.0 * counts.latency / counts.calls;
            write!(f, " {:.0}/{:.0}/{millis:.0}", counts.success(), counts.moved())?;
        }
        Ok(())
    }
}

/// The optimum of a fluid model, in percent.
pub(super) struct BestAssignment {
    /// Over the whole run.
    pub(super) success: f64,
    /// The calls that must leave their zone during the incident.
    pub(super) moved: f64,
}

/// Fills the servers that fail least, without any headroom or time to learn.
pub(super) fn best_assignment(scenario: &Scenario) -> BestAssignment {
    let mut excess = [0.0; REMOTE_ZONE + 1];
    scenario.clients.iter().for_each(|client| excess[client.zone] += client.incident_rate);
    let demand: f64 = excess.iter().sum();
    let mut servers = scenario.servers.clone();
    servers.sort_by(|one, other| one.failing.total_cmp(&other.failing));
    let mut unassigned = demand;
    if scenario.situation == Situation::Quota {
        unassigned -= scenario.clients[0].incident_rate;
    }
    let mut succeeded = 0.0;
    for server in &servers {
        let capacity = scenario.capacity_of(server) / server.slowdown;
        let assigned = capacity.min(unassigned);
        unassigned -= assigned;
        succeeded += assigned * (1.0 - server.failing);
        if server.failing <= servers[0].failing {
            excess[server.zone] = f64::max(excess[server.zone] - capacity, 0.0);
        }
    }
    let usual_rate: f64 = scenario.clients.iter().map(|client| client.rate).sum();
    let usual = usual_rate * (SECONDS - INCIDENT.len()) as f64 / INCIDENT.len() as f64;
    BestAssignment {
        success: 100.0 * (usual + succeeded) / (usual + demand),
        moved: 100.0 * excess.iter().sum::<f64>() / demand,
    }
}

#[test]
fn swings_count_as_oscillation_and_a_single_move_does_not() {
    let oscillation = |shares: [f64; 5]| {
        let second = |left_zone| [Counts { calls: 100.0, left_zone, ..Counts::default() }; 4];
        Timeline(shares.map(second).to_vec()).oscillation(0..5)
    };
    assert_eq!(oscillation([0.0, 0.0, 50.0, 100.0, 100.0]), 0.0);
    assert_eq!(oscillation([20.0, 50.0, 20.0, 50.0, 20.0]), 30.0);
}
