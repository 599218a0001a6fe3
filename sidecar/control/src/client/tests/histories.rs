//! Random histories of lagging, crashing, upgraded, restored and rebuilt gateways, and of sidecar
//! restarts. `CAUSEWAY_SEED` repeats one.
//!
//! After every step, each kind must have a value that its log has had since the newest revision
//! that the sidecar was sent. Once the gateways have caught up, it must have the last one.

use super::cluster::{Log, Registry};
use super::kinds::{Kind, service};
use super::sidecar::{Exit, Sidecar};
use crate::client::configuration_feed::ConfigurationFeed;
use causeway_model::{Revision, splitmix64};
use causeway_wire::control::{Gateways, INCARNATIONS, Registered, RoutesKnown, ToGateway};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const RANDOM_HISTORIES: usize = 16;
const MAX_FIXED_HISTORIES: u64 = 200;
const STEPS: usize = 400;

/// Situations that the histories must contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reached {
    OlderValue(Kind),
    OlderValueAfterDeletion(Kind),
    OlderValueAfterRestart(Kind),
    OlderValueFromEarlierRelease(Kind),
    LowerRevisionOfNewIncarnation(Kind),
    ValueFromSurvivor(Kind),
    SurvivorRefusedAtStart,
    SurvivorRefusedWhileRunning,
    PoliciesDiscardedAtStart,
    UndoneRouteConfirmed,
    PlatformRestored,
}

struct Session {
    registry: usize,
    gateway: usize,
    feed: ConfigurationFeed,
    /// The revision and value last sent.
    sent: BTreeMap<Kind, (u64, u16)>,
}

/// The newest value that the sidecar was sent in its incarnation.
#[derive(Clone, Copy, Debug)]
struct Seen {
    revision: u64,
    /// The revision with which the sidecar's value last changed. A crash may forget later ones.
    durable: u64,
    /// The revision that the sidecar has if no crash has forgotten any.
    highest: u64,
    is_from_earlier_process: bool,
}

struct History {
    random: u64,
    now: Instant,
    last_value: u16,
    registries: Vec<Registry>,
    platform: Log,
    /// The sidecar may hold revisions from before a restore of the platform.
    is_platform_restored: bool,
    sidecar: Sidecar,
    sessions: Vec<Session>,
    followed: usize,
    /// The registries that the sidecar has left. Their gateways keep running.
    left: Vec<usize>,
    seen: BTreeMap<Kind, Seen>,
    seen_before: BTreeMap<Kind, Seen>,
    reached: BTreeSet<Reached>,
}

impl History {
    fn new(seed: u64) -> Self {
        let registry = Registry::new(splitmix64(!seed), Vec::new(), Log::new());
        Self {
            random: seed,
            now: Instant::now(),
            last_value: 0,
            sidecar: Sidecar::start(None, &registry, 0).unwrap(),
            registries: vec![registry],
            platform: Log::new(),
            is_platform_restored: false,
            sessions: Vec::new(),
            followed: 0,
            left: Vec::new(),
            seen: BTreeMap::new(),
            seen_before: BTreeMap::new(),
            reached: BTreeSet::new(),
        }
    }

    fn between(&mut self, first: u64, last: u64) -> u64 {
        self.random = splitmix64(self.random);
        first + self.random % (last - first + 1)
    }

    fn below(&mut self, count: usize) -> usize {
        self.between(0, count as u64 - 1).try_into().unwrap()
    }

    fn log(&self, registry: usize, kind: Kind) -> &Log {
        if kind.is_platform() { &self.platform } else { &self.registries[registry].log }
    }

    fn observe(&self, kind: Kind) -> Option<u16> {
        kind.observe(&self.sidecar.client)
    }

    /// The newest registry, the followed one, or sometimes a replaced one.
    fn pick_registry(&mut self) -> usize {
        let mut choices = vec![self.registries.len() - 1, self.followed, self.followed];
        choices.extend(self.left.last());
        choices.extend(self.left.first());
        choices[self.below(choices.len())]
    }

    fn step(&mut self) {
        let registry = self.pick_registry();
        let gateway = self.below(3);
        match self.below(200) {
            0..70 => (0..3).for_each(|_| self.change(registry)),
            70..125 => self.advance(registry, gateway),
            125..155 => self.connect(gateway),
            155..170 => self.crash(registry, gateway),
            170..179 => self.reattach(registry, gateway),
            179..189 => self.restart(registry, gateway),
            189..193 => self.replace_registry(),
            193..195 => self.wait(),
            195 => self.restore_platform(),
            _ => self.settle(),
        }
        self.sidecar.client.shared.expire(self.now);
        self.sidecar.save_if_urgent();
        self.check();
    }

    /// Sets, deletes or reverts a value.
    fn change(&mut self, registry: usize) {
        let kind = Kind::all().nth(self.below(Kind::all().count())).unwrap();
        let choice = self.below(4);
        self.last_value += 1;
        let log = if kind.is_platform() {
            &mut self.platform
        } else {
            &mut self.registries[registry].log
        };
        let value = match choice {
            _ if kind == Kind::Defaults => 1 - log.value(kind, log.last()),
            0 => 0,
            1 => log.value(kind, log.first().max(log.changed_at(kind, log.last()) - 1)),
            _ => self.last_value,
        };
        log.set(kind, value);
    }

    /// Lets a gateway and its controller catch up partly.
    fn advance(&mut self, registry: usize, gateway: usize) {
        let mut state = self.registries[registry].gateways[gateway];
        state.applied = self.between(state.applied, self.registries[registry].log.last());
        state.observed = self.between(state.observed, self.platform.last());
        self.registries[registry].gateways[gateway] = state;
        self.send_changes();
    }

    /// Restarts a gateway with any release, and with only a part of its log.
    fn crash(&mut self, registry: usize, gateway: usize) {
        self.disconnect(|session| session.registry == registry && session.gateway == gateway);
        let mut state = self.registries[registry].gateways[gateway];
        state.applied = self.between(self.registries[registry].log.first(), state.applied);
        state.observed = self.between(1, state.observed);
        state.protocol = INCARNATIONS - u16::from(self.below(3) == 0);
        self.registries[registry].gateways[gateway] = state;
    }

    /// Rebuilds the cluster, or restores any backup of any incarnation with any clock and release.
    fn replace_registry(&mut self) {
        let id = self.between(1, u64::MAX);
        let mut registry = if self.below(3) == 0 {
            Registry::new(id, Vec::new(), Log::new())
        } else {
            let from = self.below(self.registries.len());
            let log = self.registries[from].log.clone();
            let backup = self.between(log.first(), log.last());
            let start = backup + self.between(1, 20);
            let mut lineage = self.registries[from].lineage.clone();
            lineage.ancestors.push(lineage.incarnation);
            Registry::new(id, lineage.ancestors, log.restore(backup, start))
        };
        if self.below(4) == 0 {
            registry.gateways.iter_mut().for_each(|gateway| gateway.protocol -= 1);
        }
        self.registries.push(registry);
    }

    fn restore_platform(&mut self) {
        let backup = self.between(1, self.platform.last());
        self.platform = self.platform.restore(backup, 1);
        let gateways = self.registries.iter_mut().flat_map(|registry| &mut registry.gateways);
        gateways.for_each(|gateway| gateway.observed = 1);
        self.seen.retain(|kind, _| !kind.is_platform());
        self.is_platform_restored = true;
    }

    fn connect(&mut self, gateway: usize) {
        let registry = self.followed;
        let is_same =
            |session: &Session| session.registry == registry && session.gateway == gateway;
        if !self.sessions.iter().any(is_same) {
            let mut feed = self.sidecar.connect(&self.registries[registry], gateway);
            feed.handle(Registered { request: 1 }.into(), self.now).unwrap();
            self.sessions.push(Session { registry, gateway, feed, sent: BTreeMap::new() });
        }
        self.send_changes();
    }

    fn disconnect(&mut self, is_lost: impl Fn(&Session) -> bool) {
        for session in self.sessions.extract_if(.., |session| is_lost(session)) {
            let node = self.registries[session.registry].gateways[session.gateway].node;
            self.sidecar.client.shared.on_session_closed(node, self.now);
        }
    }

    fn send_changes(&mut self) {
        let mut sessions = std::mem::take(&mut self.sessions);
        for session in &mut sessions {
            let gateways = self.registries[session.registry].facts();
            session.feed.handle(Gateways { gateways }.into(), self.now).unwrap();
            assert_eq!(session.feed.is_replaced(), session.registry != self.followed);
            let reports = session.feed.lag_reports(self.now);
            if reports.iter().any(|report| matches!(report, ToGateway::RunsAs(_))) {
                session.sent.remove(&Kind::Assignment);
            }
            for kind in Kind::all() {
                self.send(session, kind);
            }
        }
        self.sessions = sessions;
    }

    /// Sends `kind` if a gateway would. Intermediate states are skipped.
    fn send(&mut self, session: &mut Session, kind: Kind) {
        let gateway = self.registries[session.registry].gateways[session.gateway];
        let is_earlier_release = gateway.protocol < INCARNATIONS;
        let log = self.log(session.registry, kind);
        let revision = match kind {
            Kind::Defaults if is_earlier_release => return,
            Kind::Trust | Kind::Keys => log.changed_at(kind, gateway.applied),
            _ if kind.is_platform() => gateway.observed,
            _ => gateway.applied,
        };
        let value = log.value(kind, revision);
        let changed_at = log.changed_at(kind, revision);
        let before = self.observe(kind);
        let mut messages = kind.messages(revision, value);
        if let Some(&(sent_at, sent)) = session.sent.get(&kind)
            && sent == value
        {
            match kind {
                Kind::Ingress => {}
                _ if kind.is_platform() || changed_at <= sent_at => return,
                Kind::Routes | Kind::Exports if is_earlier_release => return,
                Kind::Routes => {
                    let services = vec![service()];
                    messages = vec![RoutesKnown { revision: Revision(revision), services }.into()];
                    self.reach(Reached::UndoneRouteConfirmed, before != Some(value));
                }
                _ => {}
            }
        }
        session.sent.insert(kind, (revision, value));
        for message in messages {
            session.feed.handle(message, self.now).unwrap();
        }
        self.sidecar.save_if_urgent();
        let after = self.observe(kind);
        if session.registry != self.followed {
            assert_eq!(after, before, "a survivor changed {kind:?}");
            return self.reach(Reached::ValueFromSurvivor(kind), before != Some(value));
        }
        match self.seen.get(&kind).copied() {
            Some(seen) if revision < seen.revision && after != Some(value) => {
                self.reach(Reached::OlderValue(kind), true);
                self.reach(Reached::OlderValueAfterDeletion(kind), after == Some(0));
                self.reach(Reached::OlderValueAfterRestart(kind), seen.is_from_earlier_process);
                self.reach(Reached::OlderValueFromEarlierRelease(kind), is_earlier_release);
            }
            _ => self.record(kind, revision, before),
        }
        self.check_kind(kind);
    }

    /// Records that the followed incarnation has sent `revision` to a sidecar that had `before`.
    fn record(&mut self, kind: Kind, revision: u64, before: Option<u16>) {
        if kind.is_platform() && self.is_platform_restored {
            return;
        }
        let has_changed = before.is_some() && self.observe(kind) != before;
        if let Some(old) = self.seen_before.remove(&kind) {
            let is_lower = revision < old.revision && has_changed;
            self.reach(Reached::LowerRevisionOfNewIncarnation(kind), is_lower);
        }
        let first =
            Seen { revision, durable: 0, highest: revision, is_from_earlier_process: false };
        let seen = self.seen.entry(kind).or_insert(first);
        if revision >= seen.revision {
            let durable = if has_changed { revision } else { seen.durable };
            *seen = Seen { durable, highest: revision.max(seen.highest), ..first };
        }
    }

    fn reach(&mut self, situation: Reached, is_reached: bool) {
        self.reached.extend(is_reached.then_some(situation));
    }

    fn follow(&mut self, registry: usize) {
        if registry != self.followed {
            self.left.push(std::mem::replace(&mut self.followed, registry));
            self.seen_before = std::mem::take(&mut self.seen);
            self.is_platform_restored = false;
        }
    }

    /// Attaches the running sidecar. Its old sessions stay open, which is the worst case.
    fn reattach(&mut self, registry: usize, gateway: usize) {
        let access = self.observe(Kind::Access);
        let keys = self.observe(Kind::Keys);
        let target = &self.registries[registry];
        let attached = target.attached(gateway);
        let epoch = attached.cid_keys[0].epoch.0;
        let result = self.sidecar.client.shared.on_reattached(&target.origin(gateway), attached);
        assert_eq!(result.is_err(), self.left.contains(&registry), "{result:?}");
        assert_eq!(self.observe(Kind::Access), access, "open connections would be reset");
        self.reach(Reached::SurvivorRefusedWhileRunning, result.is_err());
        if result.is_ok() {
            self.follow(registry);
            self.record(Kind::Keys, epoch, keys);
        }
    }

    fn restart(&mut self, registry: usize, gateway: usize) {
        let is_survivor = self.left.contains(&registry);
        let exit = match self.below(7) {
            0 if !is_survivor => Exit::RolledBack,
            0..4 => Exit::Killed,
            _ => Exit::Stopped,
        };
        let had_policies = self.observe(Kind::Access).is_some();
        let saved = self.sidecar.state_after(exit);
        let started = Sidecar::start(saved, &self.registries[registry], gateway);
        assert_eq!(started.is_err(), is_survivor);
        self.reach(Reached::SurvivorRefusedAtStart, is_survivor);
        let Ok(sidecar) = started else { return };
        self.sidecar = sidecar;
        self.sessions.clear();
        if exit == Exit::RolledBack {
            self.left.clear();
        }
        self.follow(registry);
        if !self.seen.contains_key(&Kind::Access) {
            assert_eq!(self.observe(Kind::Access), None, "policies of another incarnation");
            assert_eq!(self.observe(Kind::Routes), Some(0), "routes of another incarnation");
            self.reach(Reached::PoliciesDiscardedAtStart, had_policies);
        }
        for kind in [Kind::Exports, Kind::BackendAccess] {
            assert_eq!(self.observe(kind), None, "{kind:?} must wait for a gateway");
        }
        self.seen.retain(|kind, _| is_saved(*kind, exit));
        for seen in self.seen.values_mut() {
            seen.is_from_earlier_process = true;
            if exit == Exit::Killed {
                seen.revision = seen.durable;
            }
        }
    }

    /// Lets 40 s pass. A revision of the platform that no connected gateway has may then be gone.
    fn wait(&mut self) {
        let sessions = self.sessions.iter().filter(|session| session.registry == self.followed);
        let is_held = |kind: &Kind, seen: &Seen| {
            sessions.clone().any(|session| session.sent[kind].0 >= seen.highest)
        };
        if sessions.clone().count() > 0 {
            self.seen.retain(|kind, seen| !kind.is_platform() || is_held(kind, seen));
        }
        for _ in 0..4 {
            self.now += Duration::from_secs(10);
            self.send_changes();
            self.sidecar.client.shared.expire(self.now);
        }
    }

    /// Upgrades the newest registry's gateways and lets them catch up.
    fn settle(&mut self) {
        let newest = self.registries.len() - 1;
        if self.followed != newest {
            self.reattach(newest, 0);
        }
        let gateways = self.registries[newest].gateways;
        self.disconnect(|session| gateways[session.gateway].protocol < INCARNATIONS);
        let registry = &mut self.registries[newest];
        for gateway in &mut registry.gateways {
            gateway.protocol = INCARNATIONS;
            gateway.applied = registry.log.last();
            gateway.observed = self.platform.last();
        }
        // a new session would send everything again, and hide a missed update
        let connected = self.sessions.iter().find(|session| session.registry == newest);
        self.connect(connected.map_or(0, |session| session.gateway));
        self.check_final(&Kind::REGISTRY);
        self.wait();
        self.check_final(&Kind::PLATFORM);
        self.reach(Reached::PlatformRestored, self.is_platform_restored);
    }

    fn check_final(&self, kinds: &[Kind]) {
        for &kind in kinds {
            let log = self.log(self.followed, kind);
            assert_eq!(self.observe(kind), Some(log.value(kind, log.last())), "final {kind:?}");
        }
    }

    fn check(&self) {
        Kind::all().for_each(|kind| self.check_kind(kind));
        let shared = &self.sidecar.client.shared;
        let registry = &self.registries[self.followed];
        assert_eq!(**shared.config.published.gateways.borrow(), registry.facts());
        let acknowledged = shared.identity.status.report().borrow().bundles;
        let sent = if self.seen.contains_key(&Kind::Trust) { registry.log.last() } else { 0 };
        assert!(acknowledged.0 <= sent, "it acknowledges the roots of another incarnation");
    }

    fn check_kind(&self, kind: Kind) {
        let Some(seen) = self.seen.get(&kind).filter(|seen| seen.revision > 0) else { return };
        let Some(value) = self.observe(kind) else {
            let waits = matches!(kind, Kind::Exports | Kind::BackendAccess);
            return assert!(waits && seen.is_from_earlier_process, "{kind:?} is lost");
        };
        let log = self.log(self.followed, kind);
        let is_current = (seen.revision..=log.last()).any(|at| log.value(kind, at) == value);
        assert!(is_current, "{kind:?} is {value}, which is from before {seen:?}");
    }
}

/// Whether the version of `kind` outlives a process.
fn is_saved(kind: Kind, exit: Exit) -> bool {
    match kind {
        Kind::Keys | Kind::Ingress | Kind::Address => false,
        Kind::Defaults | Kind::BackendAccess | Kind::Routes | Kind::Exports => {
            exit != Exit::RolledBack
        }
        Kind::Trust | Kind::Egress | Kind::Access | Kind::Assignment | Kind::Placement => true,
    }
}

fn run(seed: u64) -> BTreeSet<Reached> {
    println!("CAUSEWAY_SEED={seed}");
    let mut history = History::new(seed);
    (0..STEPS).for_each(|_| history.step());
    history.settle();
    history.reached
}

#[tokio::test]
async fn configuration_never_goes_backwards_and_ends_at_the_registrys_state() {
    if let Ok(seed) = std::env::var("CAUSEWAY_SEED") {
        return drop(run(seed.parse().unwrap()));
    }
    // random seeds keep searching, and fixed ones complete the coverage
    let mut missing = expected_situations();
    let random = rand::random::<[u64; RANDOM_HISTORIES]>();
    for (count, seed) in (1..).zip(random.into_iter().chain(0..MAX_FIXED_HISTORIES)) {
        let reached = run(seed);
        missing.retain(|situation| !reached.contains(situation));
        if missing.is_empty() && count >= RANDOM_HISTORIES {
            break;
        }
    }
    assert_eq!(missing, [], "never reached");
}

fn expected_situations() -> Vec<Reached> {
    let mut expected = vec![
        Reached::SurvivorRefusedAtStart,
        Reached::SurvivorRefusedWhileRunning,
        Reached::PoliciesDiscardedAtStart,
        Reached::UndoneRouteConfirmed,
        Reached::PlatformRestored,
    ];
    for kind in Kind::all() {
        expected.extend([
            Reached::OlderValue(kind),
            Reached::OlderValueAfterDeletion(kind),
            Reached::ValueFromSurvivor(kind),
        ]);
        // without an ingress that uses it, a backend is dropped instead of replaced
        if kind != Kind::BackendAccess {
            expected.push(Reached::LowerRevisionOfNewIncarnation(kind));
        }
        if kind != Kind::Defaults {
            expected.push(Reached::OlderValueFromEarlierRelease(kind));
        }
        if is_saved(kind, Exit::Killed) {
            expected.push(Reached::OlderValueAfterRestart(kind));
        }
    }
    expected
}
