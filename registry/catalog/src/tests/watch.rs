//! Checks that a watch neither skips nor repeats events.

use crate::*;
use causeway_model::*;
use proptest::prelude::*;

fn named(n: usize) -> CatalogEvent {
    CatalogEvent::ServiceChanged(format!("s{n}.shop").parse().unwrap())
}

#[test]
fn a_watcher_within_the_log_gets_deltas_and_an_older_one_a_snapshot() {
    let mut log = EventLog::with_capacity(Revision(10), 3);
    assert_eq!(log.since(Revision(9)), EventReplay::Snapshot);
    assert_eq!(log.since(Revision(10)), EventReplay::Deltas(vec![]));
    log.record(Revision(11), &[named(1), named(2)]);
    log.record(Revision(12), &[]);
    log.record(Revision(13), &[named(3)]);
    assert_eq!(log.latest(), Revision(13));
    assert_eq!(log.since(Revision(11)), EventReplay::Deltas(vec![(Revision(13), named(3))]));
    log.record(Revision(14), &[named(4)]);
    assert_eq!(log.since(Revision(10)), EventReplay::Snapshot, "revision 11 was cut in two");
    let later = vec![(Revision(13), named(3)), (Revision(14), named(4))];
    assert_eq!(log.since(Revision(11)), EventReplay::Deltas(later));
    assert_eq!(log.since(Revision(99)), EventReplay::Deltas(vec![]));
    log.record(Revision(14), &[named(5)]);
    assert_eq!(log.since(Revision(13)), EventReplay::Deltas(vec![(Revision(14), named(4))]));
    log.reset(Revision(20));
    assert_eq!(log.since(Revision(19)), EventReplay::Snapshot);
    assert_eq!(log.since(Revision(20)), EventReplay::Deltas(vec![]));
}

#[test]
fn a_log_without_capacity_always_requires_a_snapshot() {
    let mut log = EventLog::with_capacity(Revision(0), 0);
    log.record(Revision(1), &[named(1)]);
    assert_eq!(log.since(Revision(0)), EventReplay::Snapshot);
    assert_eq!(log.since(Revision(1)), EventReplay::Deltas(vec![]));
}

#[derive(Clone, Debug)]
enum Step {
    Record { skip: u64, events: usize },
    Reset { skip: u64 },
    Poll(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => (1..4_u64, 0..4_usize).prop_map(|(skip, events)| Step::Record { skip, events }),
        1 => (1..4_u64).prop_map(|skip| Step::Reset { skip }),
        4 => (0..3_usize).prop_map(Step::Poll),
    ];
    prop::collection::vec(step, 0..100)
}

/// A watcher: the revision that it has reached, and how many events it has received through deltas
/// or snapshots.
#[derive(Clone, Debug, Default)]
struct Watcher {
    reached: Revision,
    covered: usize,
}

impl Watcher {
    fn poll(&mut self, log: &EventLog, truth: &[(Revision, CatalogEvent)]) {
        match log.since(self.reached) {
            EventReplay::Snapshot => self.covered = truth.len(),
            EventReplay::Deltas(deltas) => {
                assert_eq!(deltas, truth[self.covered..], "a gap or a repeat");
                self.covered = truth.len();
            }
        }
        self.reached = log.latest();
    }
}

proptest! {
    #[test]
    fn a_watch_has_no_gap_and_no_repeat(steps in steps(), capacity in 0..12_usize) {
        let mut log = EventLog::with_capacity(Revision(0), capacity);
        let mut truth: Vec<(Revision, CatalogEvent)> = Vec::new();
        let mut watchers = vec![Watcher::default(); 3];
        for step in steps {
            match step {
                Step::Record { skip, events } => {
                    let revision = Revision(log.latest().0 + skip);
                    let new: Vec<CatalogEvent> = (0..events).map(
                        |i| named(truth.len() + i)
                    ).collect();
                    log.record(revision, &new);
                    truth.extend(new.into_iter().map(|event| (revision, event)));
                }
                Step::Reset { skip } => {
                    // A snapshot replaced the catalog, so the log has no events for the changes in
                    // between.
                    let revision = Revision(log.latest().0 + skip);
                    truth.push((revision, CatalogEvent::ClusterChanged));
                    log.reset(revision);
                }
                Step::Poll(who) => watchers[who].poll(&log, &truth),
            }
        }
        for watcher in &mut watchers {
            watcher.poll(&log, &truth);
            prop_assert_eq!(watcher.covered, truth.len());
        }
    }

    #[test]
    fn a_watcher_that_keeps_up_never_needs_a_snapshot(
        batches in prop::collection::vec(0..4_usize, 0..50)
    ) {
        let mut log = EventLog::with_capacity(Revision(0), 4);
        let mut reached = Revision(0);
        for (i, events) in batches.into_iter().enumerate() {
            let new: Vec<CatalogEvent> = (0..events).map(named).collect();
            log.record(Revision(i as u64 + 1), &new);
            let EventReplay::Deltas(deltas) = log.since(reached) else {
                panic!("snapshot at {reached}")
            };
            prop_assert_eq!(deltas.len(), events);
            reached = log.latest();
        }
    }
}
