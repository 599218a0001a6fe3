//! The phases of a run: faults, healing, and the final checks.

use super::World;
use super::facts;
use crate::invariants::{Invariant, Verdict, Violation};
use std::time::Duration;

/// Duration of the fault injection phase.
const DISTURBANCE: Duration = Duration::from_secs(16);
/// Time limit for clients to get replies after healing. An earlier write times out after 2 s, and a
/// write sent before there is a leader is retried after another 2 s.
const ANSWERED: Duration = Duration::from_secs(8);
/// Time limit for convergence after healing.
const HEALED: Duration = Duration::from_secs(10);

impl World {
    /// Performs a complete run.
    pub(crate) fn live(&mut self) -> Verdict {
        self.run(Duration::from_secs(2))?;
        let end = self.now + DISTURBANCE;
        while self.now < end {
            self.disturb();
            let pause = self.rng.ms(10, 200);
            self.run(pause)?;
        }
        self.heal();
        self.agree_on_links()?;
        self.run(HEALED)?;
        self.check_healed()?;
        self.restart_majorities()
    }

    fn heal(&mut self) {
        self.trace(|| "everything is healed".to_owned());
        self.net.heal();
        self.spoiling = false;
        self.thaw();
        for at in 0..self.gateways.len() {
            self.gateways[at].paused = None;
            self.repair(at);
            self.start(at);
        }
    }

    /// Removes one-sided links, as operators would. A link change during the faults may have been
    /// lost on one side.
    fn agree_on_links(&mut self) -> Verdict {
        let end = self.now + ANSWERED;
        loop {
            let odd = self.odd_links();
            if odd.is_empty() && !self.is_waiting() {
                return Ok(());
            }
            if self.now >= end {
                let what = format!("clients are not answered {ANSWERED:?} after healing");
                return Err(Violation::new(Invariant::AcknowledgedWritesSurvive, what));
            }
            if !self.is_waiting() {
                for (here, there) in odd {
                    self.set_link(here, there, false);
                }
            }
            self.run(Duration::from_millis(100))?;
        }
    }

    /// Links that exist on one side only.
    fn odd_links(&self) -> Vec<(usize, usize)> {
        let has = |here: usize, there: usize| {
            self.oracle.clusters[here].reference.link(&facts::name(there)).is_some()
        };
        let all = 0..self.clusters.len();
        let pairs = all.clone().flat_map(|here| all.clone().map(move |there| (here, there)));
        pairs
            .filter(|(here, there)| here != there && has(*here, *there) && !has(*there, *here))
            .collect()
    }
}
