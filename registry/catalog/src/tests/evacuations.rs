//! The life cycle and the limits of evacuations.

use super::fixture::{Replica, parsed};
use crate::*;
use causeway_model::EvacuationScope;

fn zone(number: usize) -> EvacuationScope {
    EvacuationScope { cluster: parsed("iad"), zone: Some(format!("AD-{number}")) }
}

fn evacuate(scope: EvacuationScope, others: u16) -> Evacuate {
    let baseline = ErrorBaseline { others, ..ErrorBaseline::default() }.into();
    Evacuate { scope, ramp_seconds: 30, expires_at: None, max_error_increase: Some(5), baseline }
}

fn undo(scope: EvacuationScope) -> UndoEvacuation {
    UndoEvacuation { scope, generation: None, ramp_seconds: None, cause: UndoCause::Requested }
}

#[test]
fn late_commands_of_a_former_leader_change_nothing() {
    let mut replica = Replica::new();
    let record = |replica: &Replica| replica.catalog.evacuation(&zone(1)).unwrap().clone();
    let step = |generation, percent| AdvanceEvacuation { scope: zone(1), generation, percent };
    replica.ok(evacuate(zone(1), 7));
    let first = record(&replica).generation;
    replica.ok(step(first, 40));
    replica.ok(step(first, 30));
    replica.ok(evacuate(zone(1), 900));
    replica.ok(step(first, 50));
    replica.refuse(UndoEvacuation { generation: Some(first), ..undo(zone(1)) });
    let changed = record(&replica);
    assert_eq!((changed.percent, changed.settings.baseline.others, changed.undone), (40, 7, None));

    replica.ok(undo(zone(1)));
    let restoring = record(&replica).generation;
    replica.ok(step(restoring, 50));
    assert_eq!(record(&replica).percent, 40);
    replica.ok(step(restoring, 0));
    assert_eq!(replica.catalog.evacuated(&parsed("iad")).count(), 0);
    assert!(replica.catalog.audit().all(|entry| entry.command != "advance-evacuation"));
}

#[test]
fn only_finished_evacuations_make_room() {
    let mut replica = Replica::new();
    for number in 0..100 {
        replica.ok(evacuate(zone(number), 0));
        if number >= 7 {
            assert_eq!(replica.refuse(evacuate(zone(100), 0)).reason().as_str(), "invalid-value");
            replica.ok(undo(zone(number)));
        }
    }
    assert_eq!(replica.catalog.evacuations().count(), 32);
    assert_eq!(replica.catalog.evacuated(&parsed("iad")).count(), 7);
    let unlinked = EvacuationScope { cluster: parsed("nowhere"), zone: None };
    assert_eq!(replica.refuse(evacuate(unlinked, 0)).reason().as_str(), "link-unknown");
}
