//! Simulates a federation. Each cluster is a real catalog, and each connection runs the real
//! gossip. Operators admit, label, promote, demote, remove and refuse members on all sides of
//! partitions, while clusters restart and members send statements that they have no right to.
//!
//! Raft, TLS and signatures are not simulated: a member only signs as itself. Only some links have
//! a connection, so most statements arrive through other members.

mod checks;
mod forgeries;
mod history;
mod network;
mod operators;
mod site;

use crate::rng::Rng;
use crate::seeds;
use checks::Verdict;
use history::FleetHistory;
use network::FleetNetwork;
use site::Site;
use std::collections::BTreeMap;

const FOUNDER: usize = 0;
/// An ordinary member that is never removed or refused. It connects the others in the end.
const WITNESS: usize = 1;
/// In a round, messages travel at most one hop.
const FAULTY_ROUNDS: usize = 120;
const MAX_SETTLING_ROUNDS: usize = 40;

/// A defect that the checks must notice.
#[derive(Clone, Copy, Debug, PartialEq)]
enum FleetBug {
    RemovalsIgnored,
    LabelsNotSent,
    SignaturesUnchecked,
    RestartLosesWrites,
    JoiningShares,
}

struct SimulatedFleet {
    rng: Rng,
    sites: Vec<Site>,
    network: FleetNetwork,
    history: FleetHistory,
    bug: Option<FleetBug>,
    /// How often each situation occurred.
    counts: BTreeMap<&'static str, usize>,
}

impl SimulatedFleet {
    fn new(seed: u64, size: usize, bug: Option<FleetBug>) -> Self {
        Self {
            rng: Rng::new(seed),
            sites: (0..size).map(Site::new).collect(),
            network: FleetNetwork::default(),
            history: FleetHistory::default(),
            bug,
            counts: BTreeMap::new(),
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn run(&mut self) -> Verdict {
        let size = self.sites.len();
        operators::found(self);
        // The last tenth joins during the faults.
        for joiner in WITNESS + 1..size - size / 10 {
            operators::join(self, joiner);
            if joiner.is_multiple_of(size / 8) {
                self.round(100)?;
            }
        }
        self.settle()?;
        for round in 0..FAULTY_ROUNDS {
            self.sites[FOUNDER].is_destroyed |= round == FAULTY_ROUNDS / 2 && self.rng.percent(50);
            network::inject_fault(self);
            (0..=size / 200).for_each(|_| operators::act(self));
            forgeries::send(self);
            self.round(70)?;
        }
        self.settle()
    }

    /// Returns whether anything was sent. A connection makes progress in `percent` of rounds.
    fn round(&mut self, percent: u64) -> Result<bool, String> {
        network::dial(self);
        let is_busy = network::exchange(self, percent);
        self.history.propagate_contests();
        for site in &mut self.sites {
            if std::mem::take(&mut site.is_changed) {
                checks::check_safety(site, &self.history)?;
            }
        }
        Ok(is_busy)
    }

    /// Ends all partitions, waits until nothing is sent, and checks the result.
    fn settle(&mut self) -> Verdict {
        self.sites.iter_mut().for_each(|site| site.partition = 0);
        for _ in 0..MAX_SETTLING_ROUNDS {
            (0..self.sites.len()).for_each(|site| self.network.connect(&self.sites, site, WITNESS));
            if !self.round(100)? {
                return checks::check_convergence(self);
            }
        }
        Err(format!("quiet: still sending after {MAX_SETTLING_ROUNDS} rounds"))
    }
}

fn must_hold(seed: u64, size: usize) -> BTreeMap<&'static str, usize> {
    println!("CAUSEWAY_SEED={seed}: {size} clusters");
    let mut fleet = SimulatedFleet::new(seed, size, None);
    assert_eq!(fleet.run(), Ok(()), "CAUSEWAY_SEED={seed}");
    println!("{:?}", fleet.counts);
    fleet.counts
}

#[test]
fn small_fleets_hold_the_invariants() {
    let reached: BTreeMap<_, _> = seeds::chosen().flat_map(|seed| must_hold(seed, 16)).collect();
    let expected = "partitions,restarts,joins,rejoins,removals,departures,demotions,relabelings,\
        refusals,new roots,forgeries,forgeries after demotion,annulled members,contested members";
    for what in expected.split(',') {
        assert!(seeds::only().is_some() || reached.contains_key(what), "no seed had {what}");
    }
}

#[test]
fn a_large_fleet_holds_the_invariants() {
    let size = if std::env::var("CAUSEWAY_SLOW").is_ok_and(|on| on == "1") { 500 } else { 50 };
    let counts = must_hold(seeds::only().unwrap_or(0), size);
    assert!(counts["members in agreement"] > size / 2);
}

#[test]
fn seeded_bugs_are_caught() {
    for (bug, invariant) in [
        (FleetBug::RemovalsIgnored, "removal:"),
        (FleetBug::LabelsNotSent, "convergence:"),
        (FleetBug::SignaturesUnchecked, "authority:"),
        (FleetBug::RestartLosesWrites, "removal:"),
        (FleetBug::JoiningShares, "consent:"),
    ] {
        let mut errors = (0..20).filter_map(|n| SimulatedFleet::new(n, 16, Some(bug)).run().err());
        assert!(errors.any(|error| error.starts_with(invariant)), "{bug:?} is not noticed");
    }
}
