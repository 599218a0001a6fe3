//! Tracks what a watch has printed and filters out duplicate events.
//!
//! After a reconnect, a gateway that cannot resume sends a full snapshot. Unchanged services are
//! not printed again, services missing from the snapshot are printed as removed, and event order is
//! preserved.

use causeway_api::{ServiceEvent, ServiceInfo};
use std::collections::{BTreeMap, BTreeSet};

/// An update to print.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum WatchUpdate {
    /// The service was added or changed.
    Set(ServiceInfo),
    /// The service was removed.
    Removed(String),
    /// The initial snapshot is complete. Emitted only once.
    Synced(u64),
}

/// The state printed so far.
pub(super) struct WatchTracker {
    /// Hashes a service. States that print identically have the same fingerprint.
    fingerprint: fn(&ServiceInfo) -> u64,
    shown: BTreeMap<String, u64>,
    /// Names received in the current snapshot, while one is in progress.
    snapshot: Option<BTreeSet<String>>,
    cursor: Option<String>,
    /// Whether the printed state includes everything up to the cursor.
    complete: bool,
    synced: bool,
}

impl WatchTracker {
    pub(super) fn new(fingerprint: fn(&ServiceInfo) -> u64) -> Self {
        Self {
            fingerprint,
            shown: BTreeMap::new(),
            snapshot: None,
            cursor: None,
            complete: false,
            synced: false,
        }
    }

    /// The cursor to resume from.
    pub(super) fn cursor(&self) -> Option<&str> {
        self.cursor.as_deref()
    }

    /// Whether changes since the cursor are enough to catch up. False after an interrupted
    /// snapshot, which came from a different view.
    pub(super) fn is_complete(&self) -> bool {
        self.complete
    }

    /// Applies `event` and returns the updates to print.
    pub(super) fn apply(&mut self, event: ServiceEvent) -> Vec<WatchUpdate> {
        match event {
            ServiceEvent::Snapshot { .. } => {
                self.snapshot = Some(BTreeSet::new());
                self.complete = false;
                Vec::new()
            }
            ServiceEvent::Resumed { .. } => {
                self.snapshot = None;
                Vec::new()
            }
            ServiceEvent::Set { service } => self.set(service).into_iter().collect(),
            ServiceEvent::Removed { name } => {
                if let Some(received) = &mut self.snapshot {
                    received.remove(&name);
                }
                self.remove(name).into_iter().collect()
            }
            ServiceEvent::Synced { revision } => self.sync(revision),
            ServiceEvent::Cursor { cursor, .. } => {
                self.cursor = Some(cursor);
                self.complete = self.snapshot.is_none();
                Vec::new()
            }
        }
    }

    fn set(&mut self, service: ServiceInfo) -> Option<WatchUpdate> {
        if let Some(received) = &mut self.snapshot {
            received.insert(service.name.clone());
        }
        let state = (self.fingerprint)(&service);
        let shown = self.shown.insert(service.name.clone(), state);
        (shown != Some(state)).then_some(WatchUpdate::Set(service))
    }

    fn remove(&mut self, name: String) -> Option<WatchUpdate> {
        self.shown.remove(&name).map(|_| WatchUpdate::Removed(name))
    }

    fn sync(&mut self, revision: u64) -> Vec<WatchUpdate> {
        let received = self.snapshot.take();
        let gone: Vec<String> = match &received {
            Some(received) => {
                self.shown.keys().filter(|name| !received.contains(*name)).cloned().collect()
            }
            None => Vec::new(),
        };
        let removed = gone.into_iter().filter_map(|name| self.remove(name)).collect::<Vec<_>>();
        let synced =
            (!std::mem::replace(&mut self.synced, true)).then_some(WatchUpdate::Synced(revision));
        removed.into_iter().chain(synced).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::tests::service;
    use super::super::printer::fingerprint_for;
    use super::*;
    use crate::output::ListFormat;
    use proptest::prelude::*;

    /// A simulated gateway: its services and recent changes.
    #[derive(Clone, Default)]
    struct Server {
        services: BTreeMap<String, u32>,
        changed: Vec<String>,
        remembers_from: usize,
    }

    impl Server {
        fn change(&mut self, name: u8, healthy: Option<u32>) {
            let name = format!("s{name}.shop");
            match healthy {
                Some(healthy) => drop(self.services.insert(name.clone(), healthy)),
                None => drop(self.services.remove(&name)),
            }
            self.changed.push(name);
        }

        fn event(&self, name: &str) -> ServiceEvent {
            match self.services.get(name) {
                Some(healthy) => ServiceEvent::Set { service: with(name, *healthy) },
                None => ServiceEvent::Removed { name: name.to_owned() },
            }
        }

        fn received(events: &mut Vec<ServiceEvent>, at: usize) {
            events.push(ServiceEvent::Cursor { revision: 1, cursor: at.to_string() });
        }

        /// The events at the start of a connection.
        fn connect(&self, cursor: Option<usize>) -> Vec<ServiceEvent> {
            let node = || "01".to_owned();
            let mut events = Vec::new();
            match cursor
                .filter(|cursor| (self.remembers_from..=self.changed.len()).contains(cursor))
            {
                Some(cursor) => {
                    events.push(ServiceEvent::Resumed { node: node(), revision: 1 });
                    let names: BTreeSet<&String> = self.changed[cursor..].iter().collect();
                    events.extend(names.into_iter().map(|name| self.event(name)));
                }
                None => {
                    events.push(ServiceEvent::Snapshot { node: node(), revision: 1 });
                    events.extend(self.services.keys().map(|name| self.event(name)));
                }
            }
            events.push(ServiceEvent::Synced { revision: 1 });
            Self::received(&mut events, self.changed.len());
            events
        }

        /// The events for the changes after the first `seen`.
        fn follow(&self, seen: usize) -> Vec<ServiceEvent> {
            let names: BTreeSet<&String> = self.changed[seen..].iter().collect();
            let mut events: Vec<ServiceEvent> =
                names.into_iter().map(|name| self.event(name)).collect();
            Self::received(&mut events, self.changed.len());
            events
        }
    }

    fn with(name: &str, healthy: u32) -> ServiceInfo {
        let mut service = service(name);
        service.offers[0].healthy = healthy;
        service
    }

    #[derive(Clone, Debug)]
    enum Step {
        Change(u8, Option<u32>),
        /// The gateway forgets older changes, as after a restart or failover.
        Forget,
        /// Delivers at most `most` pending events, then drops the connection if `cut` is set.
        Deliver {
            most: usize,
            cut: bool,
        },
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            6 => (
                0_u8..6, proptest::option::weighted(0.7, 0_u32..3)
            ).prop_map(|(name, healthy)| Step::Change(name, healthy)),
            1 => Just(Step::Forget),
            3 => (0_usize..9, any::<bool>()).prop_map(|(most, cut)| Step::Deliver { most, cut }),
        ]
    }

    /// The watch under test and its output.
    struct Client {
        known: WatchTracker,
        screen: BTreeMap<String, u32>,
        waiting: Option<Vec<ServiceEvent>>,
        followed: usize,
        synced: usize,
    }

    impl Client {
        fn deliver(
            &mut self,
            server: &Server,
            most: usize,
            cut: bool,
        ) -> Result<(), TestCaseError> {
            let cursor = if self.known.is_complete() {
                self.known.cursor().map(|cursor| cursor.parse().unwrap())
            } else {
                None
            };
            let mut events = match self.waiting.take() {
                None => server.connect(cursor),
                Some(mut waiting) => {
                    waiting.extend(server.follow(self.followed));
                    waiting
                }
            };
            self.followed = server.changed.len();
            let rest = events.split_off(most.min(events.len()));
            for event in events {
                for news in self.known.apply(event) {
                    self.show(news)?;
                }
            }
            self.waiting = (!cut).then_some(rest);
            Ok(())
        }

        fn show(&mut self, news: WatchUpdate) -> Result<(), TestCaseError> {
            match news {
                WatchUpdate::Set(service) => {
                    let healthy = service.offers[0].healthy;
                    let before = self.screen.insert(service.name.clone(), healthy);
                    prop_assert_ne!(before, Some(healthy), "{} was shown again", service.name);
                }
                WatchUpdate::Removed(name) => {
                    let was_there = self.screen.remove(&name).is_some();
                    prop_assert!(was_there, "{name} was removed and never shown");
                }
                WatchUpdate::Synced(_) => self.synced += 1,
            }
            Ok(())
        }
    }

    proptest! {
        #[test]
        fn the_output_converges_without_duplicates(
            steps in proptest::collection::vec(step(), 0..60),
            format in prop_oneof![Just(ListFormat::Table), Just(ListFormat::Json)],
        ) {
            let mut server = Server::default();
            let known = WatchTracker::new(fingerprint_for(format));
            let mut client = Client {
                known, screen: BTreeMap::new(), waiting: None, followed: 0, synced: 0
            };
            for step in steps {
                match step {
                    Step::Change(name, healthy) => server.change(name, healthy),
                    Step::Forget => server.remembers_from = server.changed.len(),
                    Step::Deliver { most, cut } => client.deliver(&server, most, cut)?,
                }
            }
            client.deliver(&server, usize::MAX, false)?;
            prop_assert_eq!(&client.screen, &server.services);
            prop_assert_eq!(client.synced, 1);
        }

        /// On an uninterrupted connection, the output has every state change of a service, in
        /// order.
        #[test]
        fn every_change_on_an_open_connection_is_shown_in_order(
            changes in proptest::collection::vec((0_u8..4, proptest::option::of(0_u32..3)), 0..40),
        ) {
            let mut known = WatchTracker::new(fingerprint_for(ListFormat::Table));
            let mut expected: Vec<WatchUpdate> = Vec::new();
            let mut shown: Vec<WatchUpdate> = Vec::new();
            let mut state: BTreeMap<String, u32> = BTreeMap::new();
            let start = [
                ServiceEvent::Snapshot { node: "01".into(), revision: 1 },
                ServiceEvent::Synced { revision: 1 }
            ];
            start.into_iter().for_each(|event| drop(known.apply(event)));
            for (name, healthy) in changes {
                let name = format!("s{name}.shop");
                let event = match healthy {
                    Some(healthy) => {
                        if state.insert(name.clone(), healthy) != Some(healthy) {
                            expected.push(WatchUpdate::Set(with(&name, healthy)));
                        }
                        ServiceEvent::Set { service: with(&name, healthy) }
                    }
                    None => {
                        if state.remove(&name).is_some() {
                            expected.push(WatchUpdate::Removed(name.clone()));
                        }
                        ServiceEvent::Removed { name }
                    }
                };
                shown.extend(known.apply(event));
            }
            prop_assert_eq!(shown, expected);
        }
    }

    #[test]
    fn an_interrupted_snapshot_is_requested_again() {
        let mut known = WatchTracker::new(fingerprint_for(ListFormat::Table));
        for event in Server::default().connect(None) {
            known.apply(event);
        }
        assert!(known.is_complete() && known.cursor() == Some("0"));
        known.apply(ServiceEvent::Snapshot { node: "02".into(), revision: 1 });
        assert!(
            !known.is_complete() && known.cursor() == Some("0"),
            "the cursor still says what is too old"
        );
    }
}
