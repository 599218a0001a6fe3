//! Decides when to search for a better path, and applies the result.

use crate::backoff::{MAX_PAUSE, SearchBackoff};
use crate::candidates::{CandidateSet, LinkPathCandidate, LinkPathId, LinkPathRoute};
use crate::diversion::{MIN_RETURN_INTERVAL, PathDiversion};
use crate::meter::PathMeter;
use crate::quality::{PathFault, PathQuality};
use crate::recent_maximum::RecentMaximum;
use crate::report::{CandidateReport, CandidateRole, PathChoiceReport};
use crate::search::{Degradation, PathSearch, SearchOutcome};
use crate::standing_queue::StandingQueues;
use causeway_model::{Backoff, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The time over which the link's rate is measured.
const RATE_WINDOW: Duration = Duration::from_secs(1);
/// A link with less traffic than this has only keep-alives.
const IDLE_RATE: u64 = 200;
/// A new diversion within this time of the last return lasts twice as long.
const RELAPSE_WITHIN: Duration = Duration::from_secs(120);

/// The shortest time between the probes of a [congested](PathPlan::congested) path. At the usual
/// rate, they would keep a slow line's queue so full that no large packet fits into it.
pub const CONGESTED_PROBE_INTERVAL: Duration = Duration::from_millis(40);

/// What the forwarder should do until the next poll.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PathPlan {
    /// The path that gets the traffic of all others, except for the `kept` ones.
    pub chosen: Option<LinkPathId>,
    /// The paths that keep their traffic.
    pub kept: BTreeSet<LinkPathId>,
    /// The paths to probe as if they had traffic.
    pub watched: BTreeSet<LinkPathId>,
    /// The paths that have a queue and little traffic, so that probes are much of their load.
    pub congested: BTreeSet<LinkPathId>,
    /// The path to load with padding, and the rate.
    pub padding: Option<(LinkPathId, u64)>,
    /// The gateway to which a tunnel is needed, although UDP works.
    pub tunnel_to: Option<NodeId>,
}

/// Selects the paths to one linked cluster.
#[derive(Debug)]
pub struct PathSelector {
    paths: CandidateSet,
    /// The highest rate on the paths that are in use.
    peak: RecentMaximum<u64>,
    queues: StandingQueues,
    search: Option<PathSearch>,
    backoff: SearchBackoff,
    diversion: Option<PathDiversion>,
    moved_at: Option<Instant>,
    /// The number of diversions in a row that began soon after a move. Each lasts longer.
    relapses: u32,
    moves: u64,
    /// When a direct path last worked.
    direct_at: Option<Instant>,
    is_paused: bool,
}

impl PathSelector {
    /// Creates a selector without paths.
    pub fn new(now: Instant) -> Self {
        Self {
            paths: CandidateSet::new(now),
            peak: RecentMaximum::default(),
            queues: StandingQueues::default(),
            search: None,
            backoff: SearchBackoff::default(),
            diversion: None,
            moved_at: None,
            relapses: 0,
            moves: 0,
            direct_at: None,
            is_paused: false,
        }
    }

    /// The meter of a path. It is dropped by the first poll that does not list the path.
    pub fn meter(&mut self, path: LinkPathId) -> &mut PathMeter {
        self.paths.meters.entry(path).or_default()
    }

    /// Sets whether searches are paused, which also ends a running one.
    pub fn pause_searches(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Call about ten times a second, with each gateway's addresses in order of preference.
    pub fn poll(&mut self, now: Instant, candidates: Vec<LinkPathCandidate>) -> PathPlan {
        self.paths.update(now, candidates);
        if self.paths.working.iter().any(|id| !matches!(id.route, LinkPathRoute::Transit(_))) {
            self.direct_at = Some(now);
        }
        let traffic = self.paths.traffic(self.paths.ago(RATE_WINDOW));
        let is_settled = self.moved_at.is_none_or(|at| now >= at + RATE_WINDOW);
        if is_settled {
            self.peak.record(now, traffic);
        }
        let paths = &self.paths;
        if traffic >= IDLE_RATE {
            let measured =
                paths.working.iter().filter_map(|id| paths.measure(*id, paths.ago(RATE_WINDOW)));
            if let Some(busiest) = measured.max_by_key(|quality| quality.traffic) {
                self.queues.record(now, &busiest);
            }
        }
        let is_searching = self.search.is_some();
        let ends = |diversion: &mut PathDiversion| {
            !paths.working.contains(&diversion.to)
                || !is_searching && diversion.poll(paths, traffic)
        };
        if self.diversion.take_if(ends).is_some() {
            self.record_move();
        } else if self.is_paused {
            self.search = None;
        } else if let Some(search) = &mut self.search {
            if let Some(outcome) = search.poll(paths) {
                self.finish_search(outcome);
            }
        } else if is_settled
            && self.diversion.as_ref().is_none_or(|diversion| diversion.trial.is_none())
        {
            self.search = self.start_search(traffic);
        }
        self.plan()
    }

    fn role(&self, id: LinkPathId) -> CandidateRole {
        match &self.diversion {
            Some(diversion) if diversion.to == id => CandidateRole::Chosen,
            _ if !self.paths.working.contains(&id) => CandidateRole::Unavailable,
            _ if !self.paths.default.contains(&id) => CandidateRole::Standby,
            Some(diversion) if !diversion.kept.contains(&id) => CandidateRole::Avoided,
            _ => CandidateRole::Default,
        }
    }

    /// Starts with the busiest of the paths that are in use and look degraded.
    fn start_search(&mut self, traffic: u64) -> Option<PathSearch> {
        let paths = &self.paths;
        let now = self.paths.now;
        self.backoff.expire(now, traffic);
        let degraded = paths.working.iter().filter_map(|&id| {
            let quality = paths.recent(id)?;
            // a gateway that is short of CPU time must not start to test all of its idle links
            if traffic < IDLE_RATE
                && matches!(quality.fault(), Some(PathFault::Delay(_)))
                && paths.meters.get(&id)?.lasting_delay()? < quality.delay_limit()
            {
                return None;
            }
            let fault = match self.role(id) {
                CandidateRole::Default => paths.fault(&quality),
                CandidateRole::Chosen => quality.fault(),
                _ => None,
            };
            fault.map(|_| (id, quality))
        });
        let (path, quality) = degraded.max_by_key(|(_, quality)| quality.sent)?;
        let peak = self.peak.get().unwrap_or(0);
        let known_cost = self.backoff.known_cost(now);
        let is_due = self.backoff.on_fault(now, &quality, traffic);
        is_due.then(|| PathSearch::new(now, path, peak, known_cost))
    }

    fn finish_search(&mut self, outcome: SearchOutcome) {
        let has_sent_padding = self.search.take().is_some_and(|search| search.has_sent_padding());
        match outcome {
            SearchOutcome::Recovered => {}
            SearchOutcome::NoBetterPath(found) => {
                self.backoff.record(self.paths.now, found, has_sent_padding);
            }
            SearchOutcome::Found(found, to) => self.divert(found, to),
        }
    }

    fn divert(&mut self, found: Degradation, to: LinkPathId) {
        let paths = &self.paths;
        let now = self.paths.now;
        // if a default path is fine, the idle ones probably are too
        let looks_fine = |id: &LinkPathId| {
            let is_fine = |quality: PathQuality| quality.is_clean() && !paths.is_too_long(&quality);
            paths.default.contains(&to) && paths.recent(*id).is_some_and(is_fine)
        };
        let others = paths.default.iter().copied().filter(|id| ![to, found.path].contains(id));
        let kept = others
            .filter(|id| self.role(*id) != CandidateRole::Avoided)
            .filter(|id| found.healthy.contains(id) || looks_fine(id))
            .collect();
        let diversion = self.diversion.take().filter(|earlier| earlier.cause.path != to);
        if diversion.is_some() || paths.default.contains(&found.path) {
            let diversion = diversion.unwrap_or_else(|| {
                let is_relapse = self.moved_at.is_some_and(|at| now < at + RELAPSE_WITHIN);
                self.relapses = if is_relapse { self.relapses.saturating_add(1) } else { 0 };
                let hold = Backoff::new(MIN_RETURN_INTERVAL, MAX_PAUSE).delay_after(self.relapses);
                PathDiversion::new(now, found, to, hold)
            });
            let diversion = self.diversion.insert(diversion);
            diversion.to = to;
            diversion.kept = kept;
        }
        self.record_move();
    }

    fn record_move(&mut self) {
        (self.search, self.backoff, self.peak) = Default::default();
        self.moved_at = Some(self.paths.now);
        self.moves += 1;
    }

    fn plan(&self) -> PathPlan {
        let mut plan = PathPlan::default();
        if let Some(diversion) = &self.diversion {
            plan.chosen = Some(diversion.to);
            plan.kept = diversion.kept.clone();
            plan.tunnel_to = diversion.to.is_tcp().then_some(diversion.to.node);
            plan.watched
                .extend(diversion.is_checking(self.paths.now).then_some(diversion.cause.path));
            if let Some(trial) = diversion.trial {
                plan.watched.extend([trial.path, diversion.to]);
                plan.padding = Some((trial.path, trial.rate));
            }
        }
        if let Some(search) = &self.search {
            plan.watched.clone_from(&self.paths.working);
            plan.padding = search.trial.map(|trial| (trial.path, trial.rate));
            let left = self.diversion.as_ref().map(|diversion| diversion.cause.path);
            let degraded = search.confirmed_path().map(|path| left.unwrap_or(path).node);
            plan.tunnel_to = plan.tunnel_to.or(degraded);
        }
        // a trial is too short for fewer samples
        let is_congested = |id: &LinkPathId| {
            plan.padding.is_none_or(|(tried, _)| tried != *id)
                && self.paths.recent(*id).is_some_and(|quality| quality.needs_fewer_probes())
        };
        plan.congested = self.paths.working.iter().copied().filter(is_congested).collect();
        plan
    }

    fn probe_loss(&self) -> BTreeMap<NodeId, u8> {
        let mut losses = BTreeMap::new();
        for (id, meter) in &self.paths.meters {
            if self.paths.default.contains(id) && id.node != NodeId::ANY {
                let worst = losses.entry(id.node).or_default();
                *worst = meter.probe_loss.percent(self.paths.now).max(*worst);
            }
        }
        losses
    }

    /// The state as of the last poll.
    pub fn report(&self) -> PathChoiceReport {
        let candidate = |&LinkPathCandidate { id, is_preferred, .. }| {
            let quality =
                if self.paths.working.contains(&id) { self.paths.recent(id) } else { None };
            CandidateReport { id, role: self.role(id), is_preferred, quality }
        };
        let lasting = self.backoff.throttling();
        let fault = self
            .diversion
            .as_ref()
            .map(|diversion| (diversion.cause.fault, diversion.since))
            .or(lasting);
        PathChoiceReport {
            candidates: self.paths.all.iter().map(candidate).collect(),
            fault: fault.map(|(fault, at)| (fault, self.paths.now.saturating_duration_since(at))),
            is_fault_confirmed: self
                .diversion
                .as_ref()
                .map_or(fault.is_some(), |diversion| diversion.is_confirmed),
            probe_loss: self.probe_loss(),
            queues: self.queues.lasting(self.paths.now),
            moves: self.moves,
            direct_lost_for: self
                .direct_at
                .map(|at| self.paths.now.saturating_duration_since(at))
                .filter(|time| !time.is_zero()),
        }
    }
}
