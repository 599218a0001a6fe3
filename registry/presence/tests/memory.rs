//! Memory use per workload in a replica of a gateway's table.

#![allow(clippy::unwrap_used, reason = "test code outside test functions")]

mod counting;

use causeway_model::{Health, Locality, NodeId, PortSet, Protocol, ServicePort, WorkloadId};
use causeway_presence::{
    Incarnation, PresenceConfig, PresenceMessage, PresenceTracker, RowChange, WorkloadRow,
    WorkloadService,
};
use std::sync::Arc;
use std::time::Instant;

const WORKLOADS: u64 = 100_000;
/// Limit per workload, in bytes requested from the allocator.
const MOST: usize = 640;

/// A row that shares no strings, like a decoded one. Ids are scrambled because real ones are
/// random.
fn row(number: u64) -> WorkloadRow {
    let port = ServicePort { port: 80, protocol: Protocol::Http };
    let served = WorkloadService {
        name: format!("payments.shop{}", number % 100).parse().unwrap(),
        ports: PortSet::try_from(vec![port]).unwrap(),
        health: Health::Healthy,
    };
    let id = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    WorkloadRow {
        workload: WorkloadId(id ^ (id >> 29)),
        identity: format!("spiffe://iad.mesh/ns/shop{}/sa/payments", number % 100).parse().unwrap(),
        services: vec![served],
        locality: Locality { region: "us-ashburn-1".into(), zone: "AD-1".into() },
        weight: 100,
        overlay: vec!["192.0.2.1:7000".parse().unwrap()],
        release: "0.1.0".into(),
        svid_key: [7; 32],
        older_keys: Box::default(),
        seq: number,
        attached: true,
        member: None,
        closed_ports: Default::default(),
        instance: None,
    }
}

#[test]
fn a_row_of_a_sibling_takes_a_few_hundred_bytes() {
    let start = Instant::now();
    let sibling = NodeId(2);
    let incarnation = Incarnation(1);
    let mut core =
        PresenceTracker::new(NodeId(1), Incarnation(1), PresenceConfig::default(), start);
    core.handle_peer_up(start, sibling);
    let before = counting::live();
    let rows = PresenceMessage::MAX_ROWS as u64;
    for from in (0..WORKLOADS).step_by(PresenceMessage::MAX_ROWS) {
        let to = WORKLOADS.min(from + rows);
        let changes = (from + 1..=to).map(|number| RowChange::Up(Arc::new(row(number)))).collect();
        core.handle_message(
            start,
            sibling,
            PresenceMessage::Deltas { incarnation, from, to, changes },
        )
        .unwrap();
        while core.poll_event().is_some() {}
    }
    assert_eq!(core.workload_count() as u64, WORKLOADS);
    let each = (counting::live() - before) / core.workload_count();
    println!("{each} bytes for each of {WORKLOADS} workloads");
    assert!(each < MOST, "{each} bytes a workload");
}
