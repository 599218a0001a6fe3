//! Watchers: clients that follow a cluster's catalog events and move between replicas.

use super::{Addr, Arrival, World};
use crate::coverage::Sometimes;
use crate::invariants::{revisions, watches};
use crate::seeded_bugs::SeededBug;
use causeway_catalog::{CatalogEvent, EventReplay};
use causeway_model::{Revision, ServiceName};
use std::collections::BTreeSet;
use std::time::Instant;

pub(crate) struct Watcher {
    pub(crate) cluster: usize,
    /// The revision up to which it has received every event.
    pub(crate) revision: Revision,
    /// The catalog's services, built from the events.
    pub(crate) services: BTreeSet<ServiceName>,
    session: Option<Session>,
    /// The current session number. Deliveries from earlier sessions are dropped.
    sessions: u64,
    /// When it next moves to another replica voluntarily.
    moves: Instant,
}

/// The watcher's current replica, and what that replica has sent.
struct Session {
    at: Addr,
    process: u64,
    sent: Revision,
    last: Instant,
    fresh: bool,
}

/// What a replica sends.
pub(crate) enum Delivery {
    Deltas { upto: Revision, events: Vec<(Revision, CatalogEvent)> },
    Snapshot { at: Revision, services: BTreeSet<ServiceName> },
}

impl World {
    pub(crate) fn add_watcher(&mut self, cluster: usize) {
        let moves = self.now;
        self.watchers.push(Watcher {
            cluster,
            revision: Revision(0),
            services: BTreeSet::new(),
            session: None,
            sessions: 0,
            moves,
        });
    }

    /// Moves each watcher whose replica is down or whose move is due.
    pub(crate) fn step_watchers(&mut self) {
        for number in 0..self.watchers.len() {
            let watcher = &self.watchers[number];
            let there = watcher.session.as_ref().is_some_and(|session| {
                self.process_id(session.at) == Some(session.process)
                    && self.gateways[session.at].runs()
            });
            if !there || watcher.moves <= self.now {
                self.move_watcher(number);
            }
        }
    }

    fn move_watcher(&mut self, number: usize) {
        let members = self.members(self.watchers[number].cluster);
        let works: Vec<Addr> = members.filter(|at| self.gateways[*at].runs()).collect();
        let moves = self.now + self.rng.ms(300, 5000);
        let Some(at) = self.rng.pick(&works) else { return };
        let latest = self.process(at).events.latest();
        let process = self.process_id(at).unwrap();
        let now = self.now;
        let seeded_bug = self.seeded_bug;
        let watcher = &mut self.watchers[number];
        let mut sent = watcher.revision;
        if latest < sent {
            self.seen.note(Sometimes::WatcherAhead);
        }
        if seeded_bug == SeededBug::TurnBack {
            sent = sent.min(latest);
        }
        if seeded_bug == SeededBug::RepeatWatchEvent {
            sent = Revision(sent.0.saturating_sub(1));
        }
        watcher.moves = moves;
        watcher.sessions += 1;
        watcher.session = Some(Session { at, process, sent, last: now, fresh: true });
        if seeded_bug == SeededBug::TurnBack && sent < watcher.revision {
            let session = watcher.sessions;
            self.watched(number, session, Delivery::Deltas { upto: sent, events: Vec::new() });
        }
    }

    /// Sends a replica's new events to its watchers.
    pub(crate) fn push_watches(&mut self, at: Addr) {
        let now = self.now;
        let process = self.process_id(at).unwrap();
        let latest = self.process(at).events.latest();
        for number in 0..self.watchers.len() {
            let session = self.watchers[number].session.as_ref();
            let Some(from) =
                session.filter(|s| (s.at, s.process) == (at, process) && s.sent < latest)
            else {
                continue;
            };
            let fresh = from.fresh;
            let last = from.last;
            let from = from.sent;
            let replay = self.process(at).events.since(from);
            let delivery = self.delivery(at, latest, replay, fresh && from.0 > 0);
            let arrives = last.max(now + self.rng.ms(1, 40));
            let watcher = &mut self.watchers[number];
            let id = watcher.sessions;
            let session = watcher.session.as_mut().unwrap();
            (session.sent, session.last, session.fresh) = (latest, arrives, false);
            self.later(arrives - now, Arrival::Watched { watcher: number, session: id, delivery });
        }
    }

    fn delivery(
        &mut self,
        at: Addr,
        latest: Revision,
        replay: EventReplay,
        resumed: bool,
    ) -> Delivery {
        match replay {
            EventReplay::Snapshot => {
                if resumed {
                    self.seen.note(Sometimes::WatchResumedBySnapshot);
                }
                let catalog = &self.process(at).catalog;
                let services = catalog.services().map(|service| service.name.clone()).collect();
                Delivery::Snapshot { at: catalog.revision(), services }
            }
            EventReplay::Deltas(mut events) => {
                if resumed {
                    self.seen.note(Sometimes::WatchResumedByDeltas);
                }
                if self.seeded_bug == SeededBug::SkipWatchEvent && self.rng.percent(5) {
                    events.pop();
                }
                Delivery::Deltas { upto: latest, events }
            }
        }
    }

    /// Handles a delivery from a replica.
    pub(crate) fn watched(&mut self, number: usize, session: u64, delivery: Delivery) {
        let watcher = &mut self.watchers[number];
        if watcher.sessions != session {
            return;
        }
        let before = watcher.revision;
        let (now, told) = match delivery {
            Delivery::Snapshot { at, services } => {
                watcher.services = services;
                (at, None)
            }
            Delivery::Deltas { upto, events } => {
                watcher.follow(&events);
                (upto, Some(events))
            }
        };
        watcher.revision = now;
        let history = &self.oracle.clusters[watcher.cluster];
        let checked = revisions::check_step(number, before, now).and_then(|()| match told {
            Some(told) => watches::check_deltas(number, history, before, now, &told),
            None => Ok(()),
        });
        self.settle(checked);
    }
}

impl Watcher {
    fn follow(&mut self, events: &[(Revision, CatalogEvent)]) {
        for (_, event) in events {
            match event {
                CatalogEvent::ServiceChanged(name) => _ = self.services.insert(name.clone()),
                CatalogEvent::ServiceRemoved(name) => _ = self.services.remove(name),
                _ => {}
            }
        }
    }
}
