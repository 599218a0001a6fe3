//! The printed summary of a fault run.

use crate::fault::Kind;
use crate::gap::Gap;
use crate::requests::RequestReport;
use crate::watcher::Watched;
use crate::writes::Verdict;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// What happened for one kind of fault.
#[derive(Clone, Debug, Default)]
pub struct OfKind {
    /// How often it was injected.
    pub count: u64,
    /// The longest interval without an acknowledged write in the affected cluster, up to the next
    /// fault.
    pub writes: Duration,
    /// The longest interval without a successful request.
    pub requests: Duration,
    /// The problems that `check` reported, as `NAME (STATE)`.
    pub named: BTreeSet<String>,
    /// How often `check` ran during the fault and reported nothing.
    pub silent: u64,
}

/// The summary of a run.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The seed of the fault schedule.
    pub seed: u64,
    /// How long faults were injected.
    pub took: Duration,
    /// Results by kind of fault.
    pub kinds: BTreeMap<Kind, OfKind>,
    /// The outcomes of requests.
    pub requests: Option<RequestReport>,
    /// The outcomes of writes.
    pub writes: Verdict,
    /// The longest time without an acknowledged write, by cluster.
    pub unavailable: BTreeMap<String, Gap>,
    /// Services and workloads that are reported but do not exist, or the reverse.
    pub ghosts: Vec<String>,
    /// The watchers' counters.
    pub watched: Watched,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: u64 = self.kinds.values().map(|kind| kind.count).sum();
        writeln!(f, "{faults} faults in {:.0} s, seed {}", self.took.as_secs_f64(), self.seed)?;
        writeln!(
            f,
            "  {:<20} {:>5}  {:>14}  {:>16}  check",
            "", "count", "without writes", "without requests"
        )?;
        for (kind, of) in &self.kinds {
            let writes = seconds(of.writes);
            let requests = seconds(of.requests);
            let named: Vec<&str> = of.named.iter().map(String::as_str).collect();
            let silent =
                if of.silent > 0 { format!("; silent {} times", of.silent) } else { String::new() };
            let named = if named.is_empty() { "-".to_owned() } else { named.join(", ") };
            writeln!(
                f,
                "  {kind:<20} {:>5}  {writes:>14}  {requests:>16}  {named}{silent}",
                of.count
            )?;
        }
        if let Some(told) = &self.requests {
            let done = told.done;
            let excused = told.excused;
            let failed = told.failures.len();
            writeln!(
                f,
                "requests: {done} answered, {excused} failed where there was no path, {failed} \
                 failed"
            )?;
            writeln!(f, "  longest unavailability {}", gap(told.longest))?;
        }
        let verdict = &self.writes;
        writeln!(
            f,
            "writes: {} acknowledged, {} unknown, refused {:?}",
            verdict.acknowledged, verdict.unknown, verdict.refused
        )?;
        for (cluster, longest) in &self.unavailable {
            writeln!(f, "  longest unavailability in {cluster} {}", gap(*longest))?;
        }
        let Watched { streams, resumed, events, repeats } = self.watched;
        writeln!(
            f,
            "watches: {streams} streams, {resumed} of them resumed, {events} events, {repeats} \
             that told nothing new"
        )?;
        write!(
            f,
            "lost {}, ghosts {}",
            verdict.lost.len(),
            verdict.ghosts.len() + self.ghosts.len()
        )
    }
}

fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

fn gap(gap: Gap) -> String {
    format!("{} (from {:.0} s on)", seconds(gap.length), gap.began.as_secs_f64())
}
