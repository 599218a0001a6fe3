use super::DeathProof::{ClosedPort, Deleted, Deregistered, Successor};
use super::*;
use causeway_model::{Health, Locality};

const SILENT: WorkloadId = WorkloadId(1);

fn at_port(port: u16, is_refused: bool) -> LivenessCheck {
    LivenessCheck { source: Some(([127, 0, 0, 1], port).into()), is_refused, ..Default::default() }
}

fn row(id: u64, key: u8, observed: &LivenessCheck) -> WorkloadRow {
    WorkloadRow {
        workload: WorkloadId(id),
        identity: "spiffe://iad.mesh/ns/shop/sa/pay".parse().unwrap(),
        services: vec![causeway_presence::WorkloadService {
            name: "pay.shop".parse().unwrap(),
            ports: Default::default(),
            health: Health::Healthy,
        }],
        locality: Locality { region: "r".into(), zone: "z".into() },
        weight: 1,
        overlay: observed.source.into_iter().collect(),
        release: String::new(),
        svid_key: [key; 32],
        older_keys: Box::default(),
        seq: 0,
        attached: true,
        member: None,
        closed_ports: Default::default(),
        instance: None,
    }
}

fn attach(tracker: &mut DeathTracker, now: Instant, id: u64, key: u8, observed: LivenessCheck) {
    let row = Arc::new(row(id, key, &observed));
    tracker.handle_present(now, &row);
    assert_eq!(tracker.handle_observation(now, row.workload, observed), None);
}

fn silent(now: Instant, baseline: LivenessCheck) -> DeathTracker {
    let mut tracker = DeathTracker::default();
    attach(&mut tracker, now, 1, 1, baseline);
    tracker.handle_absent(now, SILENT);
    tracker
}

#[test]
fn a_refusal_is_proof_only_where_datagrams_were_accepted() {
    let now = Instant::now();
    for (before, after, expected) in [
        (at_port(7, false), at_port(7, true), Some(ClosedPort)),
        (at_port(7, false), at_port(7, false), None),
        (at_port(7, true), at_port(7, true), None),
        (at_port(7, false), at_port(8, true), None),
        (at_port(7, true), LivenessCheck { is_deleted: true, ..at_port(7, true) }, Some(Deleted)),
    ] {
        let mut tracker = silent(now, before);
        assert_eq!(tracker.handle_observation(now, SILENT, after), expected);
        assert_eq!(tracker.is_dead(SILENT), expected.is_some());
    }
}

#[test]
fn a_successor_has_the_address_or_outlasts_it_with_its_key() {
    let now = Instant::now();
    for (port, key, expected) in
        [(7, 2, [Some(Successor); 2]), (8, 1, [None, Some(Successor)]), (8, 2, [None; 2])]
    {
        let mut tracker = silent(now, at_port(7, false));
        attach(&mut tracker, now, 2, key, at_port(port, false));
        let observe = |at| tracker.handle_observation(at, SILENT, at_port(7, false));
        assert_eq!([now, now + SUCCESSOR_DELAY].map(observe), expected);
    }
}

#[test]
fn a_deregistered_workload_is_dead_and_later_forgotten() {
    let now = Instant::now();
    let mut tracker = silent(now, at_port(7, false));
    tracker.handle_deregister(SILENT);
    let (workload, earlier) = tracker.take_due(now).unwrap();
    assert_eq!(tracker.handle_observation(now, workload, earlier), Some(Deregistered));
    tracker.end_wait(now, workload);
    assert!(tracker.take_due(now + RETENTION).is_none());
    assert!(tracker.workloads.is_empty() && tracker.holders.is_empty());
}

#[test]
fn a_handover_behind_a_rate_limited_firewall_is_no_proof() {
    let now = Instant::now();
    let later = now + Duration::from_secs(60);
    let mut tracker = DeathTracker::default();
    attach(&mut tracker, now, 1, 1, at_port(7, false));
    attach(&mut tracker, now, 2, 1, at_port(8, true));
    tracker.handle_observation(later, WorkloadId(2), at_port(8, false));
    tracker.handle_absent(later, SILENT);
    assert_eq!(tracker.handle_observation(later + SUCCESSOR_DELAY, SILENT, at_port(7, true)), None);
}

#[test]
fn a_service_waits_for_a_silent_endpoint_until_it_returns_is_dead_or_is_late() {
    let now = Instant::now();
    let pay = "pay.shop".parse().unwrap();
    for (waited, is_refused, waits) in [(100, false, true), (1, true, false), (131, false, false)] {
        let mut tracker = silent(now, at_port(7, false));
        let later = now + Duration::from_secs(waited);
        tracker.handle_observation(later, SILENT, at_port(7, is_refused));
        assert_eq!(tracker.end_wait(later, SILENT).is_empty(), waits);
        assert_eq!(tracker.has_silent(&pay), waits);
        attach(&mut tracker, later, 1, 1, at_port(7, false));
        assert!(!tracker.has_silent(&pay));
    }
}

#[test]
fn an_unhealthy_endpoint_is_awaited_only_as_a_member() {
    let mut tracker = DeathTracker::default();
    let mut row = row(1, 1, &at_port(7, false));
    row.services[0].health = Health::Unhealthy;
    let row = Arc::new(row);
    tracker.handle_present(Instant::now(), &row);
    tracker.handle_absent(Instant::now(), SILENT);
    assert!(!tracker.has_silent(&row.services[0].name));
    assert_eq!(tracker.silent_endpoints(&row.services[0].name), [SILENT]);
}

#[test]
fn the_last_row_is_kept_until_the_workload_returns_or_the_wait_ends() {
    let now = Instant::now();
    let name = "pay.shop".parse().unwrap();
    let kept = |tracker: &DeathTracker| {
        let at_address = tracker.silent_workload_at([127, 0, 0, 1].into());
        (tracker.silent_workloads(&name).count(), at_address.map(|one| one.row.workload))
    };
    let mut tracker = silent(now, at_port(7, false));
    assert_eq!(kept(&tracker), (1, Some(SILENT)));
    attach(&mut tracker, now, 1, 1, at_port(7, false));
    assert_eq!(kept(&tracker), (0, None));

    tracker.handle_absent(now, SILENT);
    tracker.end_wait(now + MAX_SILENT_WAIT / 2, SILENT);
    assert_eq!(kept(&tracker), (1, Some(SILENT)));
    tracker.end_wait(now + MAX_SILENT_WAIT, SILENT);
    assert_eq!(kept(&tracker), (0, None));
    assert!(tracker.silent_at.is_empty());
}

#[test]
fn a_change_counts_as_missed_from_ten_seconds_before_the_end_of_the_lease() {
    let start = Instant::now();
    let after = |seconds| start + Duration::from_secs(seconds);
    for (changed_at, expected) in [(9, false), (11, true), (30, true)] {
        let mut tracker = silent(after(20), at_port(7, false));
        tracker.handle_access_revision(after(changed_at), Revision(5));
        tracker.handle_access_revision(after(40), Revision(5));
        let affected = tracker.handle_inventory_change(after(changed_at));
        assert_eq!(affected, ["pay.shop".parse().unwrap()]);
        let silent = tracker.silent_workload(SILENT).unwrap();
        let missed = [silent.access_revision.is_none(), silent.has_missed_inventory_change];
        assert_eq!(missed, [expected; 2], "{changed_at}");
    }
}
