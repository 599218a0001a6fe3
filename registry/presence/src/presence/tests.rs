mod arbitrary_messages;
mod deregistration;
mod local_table;

use super::*;
use crate::row::tests::row;
use std::sync::Arc;
use std::time::Duration;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn core(node: NodeId, now: Instant) -> PresenceTracker {
    PresenceTracker::new(node, Incarnation(1), PresenceConfig::default(), now)
}

/// Fires each timeout when it is due, as a driver does.
fn advance(core: &mut PresenceTracker, until: Instant) {
    while let Some(due) = core.poll_timeout().filter(|&due| due <= until) {
        core.handle_timeout(due);
    }
}

fn events(core: &mut PresenceTracker) -> Vec<PresenceEvent> {
    std::iter::from_fn(|| core.poll_event()).collect()
}

fn of_workloads(core: &mut PresenceTracker) -> Vec<PresenceEvent> {
    let mut events = events(core);
    events.retain(|event| !matches!(event, PresenceEvent::ServiceChanged(_)));
    events
}

/// Delivers messages between the trackers until none is left.
fn exchange(now: Instant, cores: &mut [&mut PresenceTracker]) {
    loop {
        let mut sent = Vec::new();
        for core in cores.iter_mut() {
            let from = core.node();
            sent.extend(
                std::iter::from_fn(|| core.poll_transmit())
                    .map(|(to, message)| (from, to, message)),
            );
        }
        if sent.is_empty() {
            return;
        }
        for (from, to, message) in sent {
            if let Some(core) = cores.iter_mut().find(|core| core.node() == to) {
                core.handle_message(now, from, message).unwrap();
            }
        }
    }
}

fn hello(incarnation: u64) -> PresenceMessage {
    PresenceMessage::Hello {
        incarnation: Incarnation(incarnation),
        version: 0,
        digest: TableDigest::default(),
    }
}

fn deltas(incarnation: u64, from: u64, rows: Vec<WorkloadRow>) -> PresenceMessage {
    let to = from + rows.len() as u64;
    let number = |(i, row): (usize, WorkloadRow)| {
        RowChange::Up(Arc::new(WorkloadRow { seq: from + 1 + i as u64, ..row }))
    };
    let changes = rows.into_iter().enumerate().map(number).collect();
    PresenceMessage::Deltas { incarnation: Incarnation(incarnation), from, to, changes }
}

fn heartbeat(incarnation: u64, version: u64) -> PresenceMessage {
    PresenceMessage::Heartbeat { incarnation: Incarnation(incarnation), version }
}

#[test]
fn a_workload_expires_unless_its_lease_is_renewed() {
    let start = Instant::now();
    let mut core = core(A, start);
    core.handle_attach(start, row(1, &["a.b"])).unwrap();
    core.handle_attach(start, row(2, &["a.b"])).unwrap();
    assert_eq!(
        of_workloads(&mut core),
        [PresenceEvent::Up(WorkloadId(1)), PresenceEvent::Up(WorkloadId(2))]
    );
    for step in 1..=10 {
        core.handle_seen(start + ms(150 * step), WorkloadId(1));
        advance(&mut core, start + ms(150 * step));
    }
    advance(&mut core, start + ms(1550));
    assert_eq!(of_workloads(&mut core), [PresenceEvent::Gone(WorkloadId(2))]);
    assert!(core.is_alive(WorkloadId(1)));
    assert_eq!(core.counters().expired_leases, 1);
}

#[test]
fn probes_keep_a_detached_workload_alive() {
    let start = Instant::now();
    let mut core = core(A, start);
    core.handle_attach(start, row(1, &["a.b"])).unwrap();
    core.handle_detach(start + ms(100), WorkloadId(1));
    assert!(!core.get(WorkloadId(1)).unwrap().row.attached);
    core.handle_seen(start + ms(1400), WorkloadId(1));
    advance(&mut core, start + ms(2800));
    assert!(core.is_alive(WorkloadId(1)));
    advance(&mut core, start + ms(2950));
    assert!(!core.is_alive(WorkloadId(1)));
}

#[test]
fn health_changes_the_counts_of_that_service_only() {
    let start = Instant::now();
    let a_b: ServiceName = "a.b".parse().unwrap();
    let c_d: ServiceName = "c.d".parse().unwrap();
    let mut core = core(A, start);
    core.handle_attach(start, row(1, &["a.b", "c.d"])).unwrap();
    events(&mut core);
    let later = start + ms(100);
    core.handle_health(later, WorkloadId(1), &a_b, Health::Unhealthy);
    core.handle_health(start, WorkloadId(1), &"e.f".parse().unwrap(), Health::Unhealthy);
    core.handle_health(start, WorkloadId(9), &a_b, Health::Unhealthy);
    assert_eq!(
        events(&mut core),
        [PresenceEvent::Changed(WorkloadId(1)), PresenceEvent::ServiceChanged(a_b.clone())]
    );
    assert_eq!((core.counts(&a_b), core.counts(&c_d)), ((0, 1), (1, 1)));
    core.handle_health(start, WorkloadId(1), &a_b, Health::Unhealthy);
    assert_eq!((events(&mut core), core.version()), (vec![], 2));
}

#[test]
fn a_workload_that_moves_between_gateways_does_not_flap() {
    let start = Instant::now();
    let mut a = core(A, start);
    let mut b = core(B, start);
    let mut c = core(C, start);
    for core in [&mut a, &mut b, &mut c] {
        [A, B, C].into_iter().for_each(|peer| core.handle_peer_up(start, peer));
    }
    a.handle_attach(start, row(1, &["a.b"])).unwrap();
    exchange(start, &mut [&mut a, &mut b, &mut c]);
    for core in [&mut a, &mut b, &mut c] {
        assert_eq!(of_workloads(core), [PresenceEvent::Up(WorkloadId(1))]);
        assert_eq!(core.gateway_of(WorkloadId(1)), Some(A));
    }
    b.handle_attach(start, row(1, &["a.b"])).unwrap();
    exchange(start, &mut [&mut a, &mut b, &mut c]);
    let later = start + ms(10);
    a.handle_deregister(later, WorkloadId(1));
    exchange(later, &mut [&mut a, &mut b, &mut c]);
    for core in [&mut a, &mut b, &mut c] {
        assert_eq!(events(core), [PresenceEvent::Changed(WorkloadId(1))]);
        assert_eq!(core.gateway_of(WorkloadId(1)), Some(B));
        assert_eq!(core.counts(&"a.b".parse().unwrap()), (1, 1));
    }
}

#[test]
fn a_stalled_gateway_does_not_expire_all_workloads() {
    let start = Instant::now();
    let mut core = core(A, start);
    core.handle_attach(start, row(1, &["a.b"])).unwrap();
    core.handle_timeout(start + Duration::from_secs(10));
    assert!(core.is_alive(WorkloadId(1)));
    assert_eq!(core.counters().stalls, 1);
    // Stall protection is rate limited. Otherwise a slow driver would keep dead workloads alive.
    core.handle_timeout(start + Duration::from_secs(14));
    assert!(!core.is_alive(WorkloadId(1)));
}

#[test]
fn dead_and_removed_gateways_get_a_grace_period() {
    let start = Instant::now();
    for removed in [false, true] {
        let mut core = core(A, start);
        core.handle_peer_up(start, B);
        core.handle_message(start, B, hello(1)).unwrap();
        core.handle_message(start, B, deltas(1, 0, vec![row(1, &["a.b"])])).unwrap();
        assert_eq!(core.gateway_of(WorkloadId(1)), Some(B));
        let dead = if removed {
            core.handle_peer_removed(start, B);
            start
        } else {
            core.handle_peer_down(start, B);
            advance(&mut core, start + ms(1499));
            assert!(core.get(WorkloadId(1)).unwrap().alive);
            start + ms(1500)
        };
        advance(&mut core, dead + ms(4999));
        let grace = core.get(WorkloadId(1)).unwrap();
        assert!(!grace.alive && core.is_alive(WorkloadId(1)));
        assert_eq!(core.counts(&"a.b".parse().unwrap()), (1, 1));
        advance(&mut core, dead + ms(5000));
        assert!(!core.is_alive(WorkloadId(1)));
        assert_eq!(core.peers().count(), usize::from(!removed));
        assert_eq!(core.handle_message(dead, B, heartbeat(1, 1)).is_err(), removed);
    }
}

#[test]
fn a_workload_lost_together_with_all_siblings_may_still_be_alive() {
    let start = Instant::now();
    let at = |millis: u64| start + ms(millis);
    let mut core = core(A, start);
    core.handle_attach(start, row(1, &["a.b"])).unwrap();
    for node in [B, C] {
        core.handle_peer_up(start, node);
        core.handle_message(start, node, hello(1)).unwrap();
    }
    core.handle_message(start, B, deltas(1, 0, vec![row(1, &["a.b"])])).unwrap();
    assert_eq!(core.gateway_of(WorkloadId(1)), Some(A));
    for seconds in [2, 6, 7, 60] {
        advance(&mut core, at(seconds * 1000));
        assert_eq!(core.gateway_of(WorkloadId(1)), None, "{seconds}");
        assert!(
            core.is_alive(WorkloadId(1)) && core.other_gateway_of(WorkloadId(1)) == Some(B),
            "{seconds}"
        );
    }

    // A workload that keeps probing this gateway also keeps its path through the other gateway.
    let mut core = self::core(A, start);
    core.handle_attach(start, row(1, &["a.b"])).unwrap();
    for node in [B, C] {
        core.handle_peer_up(start, node);
        core.handle_message(start, node, hello(1)).unwrap();
    }
    core.handle_message(start, B, deltas(1, 0, vec![row(1, &["a.b"])])).unwrap();
    for step in 1..=100 {
        core.handle_seen(at(100 * step), WorkloadId(1));
        advance(&mut core, at(100 * step));
        assert_eq!(core.other_gateway_of(WorkloadId(1)), Some(B), "{step}");
    }
    assert_eq!(core.gateway_of(WorkloadId(1)), Some(A));
}

#[test]
fn an_isolated_gateway_drops_a_workload_that_ends_within_its_siblings_grace_period() {
    for deregisters in [false, true] {
        let start = Instant::now();
        let mut core = core(A, start);
        for node in [B, C] {
            core.handle_peer_up(start, node);
            core.handle_message(start, node, hello(1)).unwrap();
            let rows = vec![row(1, &["a.b"]), row(2, &["a.b"])];
            core.handle_message(start, node, deltas(1, 0, rows)).unwrap();
        }
        // The siblings count as dead after 1.5 s, and their grace period ends after 6.5 s.
        let attached = start + ms(3_000);
        advance(&mut core, attached);
        core.handle_attach(attached, row(1, &["a.b"])).unwrap();
        if deregisters {
            core.handle_deregister(attached, WorkloadId(1));
        }
        advance(&mut core, start + ms(60_000));
        assert!(!core.is_alive(WorkloadId(1)), "deregisters: {deregisters}");
        assert!(core.is_alive(WorkloadId(2)));
    }
}

#[test]
fn an_isolated_gateway_declares_no_workload_gone() {
    let start = Instant::now();
    let at = |millis: u64| start + ms(millis);
    let mut core = core(A, start);
    for (node, first) in [(B, 1), (C, 11)] {
        core.handle_peer_up(start, node);
        core.handle_message(start, node, hello(1)).unwrap();
        let rows = (first..first + 3).map(|workload| row(workload, &["a.b"])).collect();
        core.handle_message(start, node, deltas(1, 0, rows)).unwrap();
    }
    events(&mut core);
    advance(&mut core, at(60_000));
    assert_eq!(
        of_workloads(&mut core)
            .iter()
            .filter(|event| matches!(event, PresenceEvent::Gone(_)))
            .count(),
        0
    );
    assert_eq!(core.counts(&"a.b".parse().unwrap()), (6, 6));

    // A workload that attaches here and deregisters is gone, despite stale rows of the unresponsive
    // siblings.
    core.handle_attach(at(60_000), row(1, &["a.b"])).unwrap();
    for step in 1..=70 {
        core.handle_seen(at(60_000 + 100 * step), WorkloadId(1));
        advance(&mut core, at(60_000 + 100 * step));
    }
    core.handle_deregister(at(67_000), WorkloadId(1));
    assert!(!core.is_alive(WorkloadId(1)) && core.is_alive(WorkloadId(2)));

    // A workload last seen here long after the siblings went down is gone once its lease expires.
    core.handle_attach(at(67_000), row(3, &["a.b"])).unwrap();
    advance(&mut core, at(68_400));
    assert!(core.is_alive(WorkloadId(3)));
    advance(&mut core, at(69_000));
    assert!(!core.is_alive(WorkloadId(3)));

    // The first sibling to reconnect must resend its table. The other one's grace period starts
    // then.
    advance(&mut core, at(70_000));
    core.handle_peer_up(at(70_000), B);
    let digest = TableDigest::default();
    let back = PresenceMessage::Hello { incarnation: Incarnation(1), version: 3, digest };
    core.handle_message(at(70_000), B, back).unwrap();
    let asked = std::iter::from_fn(|| core.poll_transmit_to(B))
        .any(|message| matches!(message, PresenceMessage::SnapshotRequest { .. }));
    assert!(asked, "its rows were held and are not its word any more");
    core.handle_message(
        at(70_000),
        B,
        deltas(1, 0, vec![row(1, &[]), row(2, &["a.b"]), row(3, &["a.b"])]),
    )
    .unwrap();
    assert!(core.is_alive(WorkloadId(1)), "it had only moved");
    for step in 1..=49 {
        core.handle_message(at(70_000 + 100 * step), B, heartbeat(1, 3)).unwrap();
        advance(&mut core, at(70_000 + 100 * step));
        assert!(core.is_alive(WorkloadId(11)), "{step}");
    }
    assert!(core.is_alive(WorkloadId(11)));
    for step in 50..=60 {
        core.handle_message(at(70_000 + 100 * step), B, heartbeat(1, 3)).unwrap();
        advance(&mut core, at(70_000 + 100 * step));
    }
    assert!(!core.is_alive(WorkloadId(11)) && core.is_alive(WorkloadId(2)));
}

#[test]
fn an_older_incarnation_is_fenced_by_a_newer_one() {
    let start = Instant::now();
    let mut core = core(A, start);
    core.handle_peer_up(start, B);
    core.handle_message(start, B, hello(5)).unwrap();
    core.handle_message(start, B, deltas(5, 0, vec![row(1, &[]), row(2, &[])])).unwrap();
    core.handle_message(start, B, deltas(6, 0, vec![row(2, &[])])).unwrap();
    core.handle_message(start, B, deltas(5, 2, vec![row(3, &[])])).unwrap();
    assert_eq!(core.counters().fenced_messages, 1);
    assert!(!core.is_alive(WorkloadId(3)) && core.is_alive(WorkloadId(1)));
    for step in 1..=10 {
        advance(&mut core, start + ms(500 * step));
        core.handle_message(start + ms(500 * step), B, heartbeat(6, 1)).unwrap();
    }
    assert!(!core.is_alive(WorkloadId(1)) && core.get(WorkloadId(2)).unwrap().alive);
}

#[test]
fn a_workload_id_cannot_be_taken_over_by_another_identity() {
    let start = Instant::now();
    let mut core = core(A, start);
    core.handle_attach(start, row(1, &[])).unwrap();
    core.handle_peer_up(start, B);
    core.handle_message(start, B, deltas(1, 0, vec![row(2, &[])])).unwrap();
    let thief = "spiffe://iad.mesh/ns/shop/sa/thief";
    for workload in [1, 2] {
        let stolen = WorkloadRow { identity: thief.parse().unwrap(), ..row(workload, &[]) };
        assert_eq!(
            core.handle_attach(start, stolen).unwrap_err().reason().as_str(),
            "workload_id_taken"
        );
    }
}

#[test]
fn twenty_thousand_workloads_sync_to_a_late_gateway() {
    let start = Instant::now();
    let mut a = core(A, start);
    let mut b = core(B, start);
    for w in 0..20_000 {
        a.handle_attach(start, row(w, &["a.b"])).unwrap();
    }
    (0..9000).for_each(|w| a.handle_deregister(start, WorkloadId(w)));
    a.handle_peer_up(start, B);
    b.handle_peer_up(start, A);
    exchange(start, &mut [&mut a, &mut b]);
    assert_eq!((a.workload_count(), b.workload_count()), (11_000, 11_000));
    assert_eq!(b.counts(&"a.b".parse().unwrap()), (11_000, 11_000));
    assert_eq!(b.counters().requests, 1);
    let later = start + ms(1400);
    (9000..20_000).for_each(|w| a.handle_seen(later, WorkloadId(w)));
    advance(&mut a, later + ms(1400));
    assert_eq!(a.workload_count(), 11_000);
}

#[test]
fn limits_hold_for_local_workloads_and_for_siblings() {
    let start = Instant::now();
    let config =
        PresenceConfig { max_rows: 5, max_rows_per_gateway: 3, ..PresenceConfig::default() };
    let mut core = PresenceTracker::new(A, Incarnation(1), config, start);
    for peer in [B, C] {
        core.handle_peer_up(start, peer);
        let rows = (1..=10).map(|i| row(i + 100 * peer.0, &[])).collect();
        core.handle_message(start, peer, deltas(1, 0, rows)).unwrap();
    }
    assert_eq!(core.peers().map(|peer| peer.rows).collect::<Vec<_>>(), [3, 2]);
    assert_eq!(core.counters().refused_rows, 15);
    (1..=3).for_each(|w| core.handle_attach(start, row(w, &[])).unwrap());
    assert_eq!(
        core.handle_attach(start, row(4, &[])).unwrap_err().reason().as_str(),
        "too_many_rows"
    );
    core.handle_attach(start, row(3, &["a.b"])).unwrap();
}

#[test]
fn a_maximum_size_row_is_replicated_with_all_its_keys() {
    let start = Instant::now();
    let mut a = core(A, start);
    let mut b = core(B, start);
    a.handle_peer_up(start, B);
    b.handle_peer_up(start, A);
    a.handle_attach(start, WorkloadRow { svid_key: [9; 32], ..crate::row::tests::largest(1) })
        .unwrap();
    a.handle_attach(start, row(2, &["a.b"])).unwrap();
    for key in 1..=3 {
        a.handle_renewed(start, WorkloadId(1), [key; 32]);
    }
    // Send the row both as deltas and in a snapshot.
    exchange(start, &mut [&mut a, &mut b]);
    let mut c = core(C, start);
    c.handle_peer_up(start, A);
    a.handle_peer_up(start, C);
    let ask = PresenceMessage::SnapshotRequest { incarnation: Incarnation(1), have: 0, full: true };
    a.handle_message(start, C, ask).unwrap();
    exchange(start, &mut [&mut a, &mut c]);
    for core in [&mut b, &mut c] {
        assert_eq!(core.get(WorkloadId(1)).unwrap().row.svid_keys().count(), 4);
        assert!(core.is_alive(WorkloadId(2)));
        let counters = core.counters();
        assert_eq!((counters.rejected_messages, counters.bad_rows), (0, 0));
    }
}

#[test]
fn an_invalid_row_does_not_block_other_rows_in_its_message() {
    let start = Instant::now();
    let mut core = core(A, start);
    core.handle_peer_up(start, B);
    let bad = |workload| WorkloadRow { release: "x".repeat(65), ..row(workload, &["a.b"]) };
    core.handle_message(start, B, deltas(1, 0, vec![row(1, &["a.b"]), row(2, &["a.b"])])).unwrap();
    core.handle_message(start, B, deltas(1, 2, vec![bad(1), row(3, &["a.b"]), bad(4)])).unwrap();
    let held = |core: &PresenceTracker| {
        core.workloads().map(|view| view.row.workload.0).collect::<Vec<_>>()
    };
    assert_eq!(held(&core), [1, 2, 3], "of a workload that was known, what was known stays");
    assert_eq!((core.counters().bad_rows, core.counters().rejected_messages), (2, 0));
    assert_eq!(core.take_bad_row(B).unwrap().reason().as_str(), "bad_text");
    let at = |seq, row: WorkloadRow| Arc::new(WorkloadRow { seq, ..row });
    let snapshot = PresenceMessage::Snapshot {
        incarnation: Incarnation(1),
        version: 7,
        part: 0,
        last: true,
        rows: vec![at(3, bad(1)), at(4, row(3, &["a.b"])), at(6, bad(6)), at(7, row(5, &["a.b"]))],
    };
    core.handle_message(start, B, snapshot).unwrap();
    assert_eq!(held(&core), [1, 3, 5]);
    assert_eq!((core.counters().bad_rows, core.take_bad_row(B)), (4, None), "it is told once");
    let gone = vec![RowChange::Gone { workload: WorkloadId(1), seq: 8 }];
    let incarnation = Incarnation(1);
    core.handle_message(
        start,
        B,
        PresenceMessage::Deltas { incarnation, from: 7, to: 8, changes: gone },
    )
    .unwrap();
    assert_eq!(held(&core), [3, 5]);
    core.handle_message(start, B, deltas(2, 0, vec![bad(1)])).unwrap();
    assert!(core.take_bad_row(B).is_some(), "another process may be of another release");
}

#[test]
fn snapshot_requests_back_off_on_persistent_digest_mismatch() {
    let start = Instant::now();
    let mut core = core(A, start);
    core.handle_peer_up(start, B);
    let lie = TableDigest { count: 1, hash: 1 };
    for step in 0..6000 {
        let now = start + ms(10 * step);
        let digest =
            PresenceMessage::Digest { incarnation: Incarnation(1), version: 0, digest: lie };
        core.handle_message(now, B, digest).unwrap();
        advance(&mut core, now);
        while core.poll_transmit().is_some() {}
    }
    assert!(core.counters().requests < 12, "{}", core.counters().requests);
}

#[test]
fn messages_are_sent_to_siblings_round_robin() {
    let start = Instant::now();
    let config = PresenceConfig { max_rows_per_message: 1, ..PresenceConfig::default() };
    let mut core = PresenceTracker::new(A, Incarnation(1), config, start);
    [B, C].into_iter().for_each(|peer| core.handle_peer_up(start, peer));
    (1..=3).for_each(|w| core.handle_attach(start, row(w, &[])).unwrap());
    let to: Vec<u64> = std::iter::from_fn(|| core.poll_transmit()).map(|(to, _)| to.0).collect();
    assert_eq!(to, [2, 3, 2, 3, 2, 3, 2, 3]);
    assert!(core.poll_transmit_to(B).is_none() && core.poll_transmit_to(NodeId(9)).is_none());
}

#[test]
fn svid_keys_are_merged_across_gateways() {
    let start = Instant::now();
    let mut a = core(A, start);
    let mut b = core(B, start);
    a.handle_peer_up(start, B);
    b.handle_peer_up(start, A);
    let w = WorkloadId(1);
    let at = |key: u8| WorkloadRow { svid_key: [key; 32], ..row(1, &["a.b"]) };
    a.handle_attach(start, at(1)).unwrap();
    b.handle_attach(start, at(1)).unwrap();
    exchange(start, &mut [&mut a, &mut b]);
    events(&mut b);
    let later = start + ms(20);
    // The workload renews through `a`. `b` learns the key without an event, because routing does
    // not use it.
    a.handle_renewed(later, w, [2; 32]);
    a.handle_renewed(later, w, [2; 32]);
    a.handle_renewed(later, WorkloadId(2), [9; 32]);
    assert_eq!(a.version(), 2);
    exchange(later, &mut [&mut a, &mut b]);
    assert_eq!(b.get(w).unwrap().row.svid_key, [1; 32], "b's own row");
    let keys = |core: &PresenceTracker| {
        core.svid_keys(w).into_iter().map(|key| key[0]).collect::<Vec<u8>>()
    };
    assert_eq!((keys(&a), keys(&b), events(&mut b)), (vec![1, 2], vec![1, 2], vec![]));
    // Registering again over the older connection neither restores an old key as the newest nor
    // drops one.
    a.handle_attach(later, row(1, &["a.b"])).unwrap();
    assert_eq!((a.version(), keys(&a)), (2, vec![1, 2]));
    // A gateway it attaches to later keeps the keys even after the other rows are gone.
    let mut c = core(C, start);
    c.handle_peer_up(later, A);
    a.handle_peer_up(later, C);
    exchange(later, &mut [&mut a, &mut c]);
    c.handle_attach(later, at(2)).unwrap();
    a.handle_deregister(later, w);
    exchange(later, &mut [&mut a, &mut c]);
    assert_eq!(keys(&c), [1, 2]);
    // Only the newest keys are kept.
    (3..=7).for_each(|key| c.handle_renewed(later, w, [key; 32]));
    assert_eq!((keys(&c), c.get(w).unwrap().row.svid_key), (vec![4, 5, 6, 7], [7; 32]));
}

#[test]
fn a_paused_workload_returns_when_it_renews() {
    let start = Instant::now();
    let mut a = core(A, start);
    for workload in 1..=3 {
        a.handle_attach(start, row(workload, &["web.shop"])).unwrap();
    }
    a.handle_detach(start, WorkloadId(3));
    advance(&mut a, start + ms(2_000));
    assert_eq!(a.workload_count(), 0, "silent for too long");
    let later = start + ms(2_500);
    a.handle_health(later, WorkloadId(1), &"web.shop".parse().unwrap(), Health::Draining);
    a.handle_seen(later, WorkloadId(2));
    a.handle_seen(later, WorkloadId(3));
    assert!(a.is_alive(WorkloadId(1)) && a.is_alive(WorkloadId(2)));
    assert!(!a.is_alive(WorkloadId(3)), "it has no control connection");
    assert_eq!(a.get(WorkloadId(1)).unwrap().row.services[0].health, Health::Draining);
    // Workloads that detach or deregister while expired do not come back.
    advance(&mut a, later + ms(2_000));
    a.handle_detach(later + ms(2_000), WorkloadId(1));
    a.handle_deregister(later + ms(2_000), WorkloadId(2));
    a.handle_seen(later + ms(2_100), WorkloadId(1));
    a.handle_seen(later + ms(2_100), WorkloadId(2));
    assert_eq!((a.workload_count(), a.lapsed.len()), (0, 0));
}
