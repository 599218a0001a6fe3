//! The presence core: a gateway with many workloads, and a second one that syncs them.

use crate::args::Args;
use crate::results::Figures;
use crate::{memory, process};
use causeway_model::{Health, Locality, NodeId, PortSet, Protocol, ServicePort, WorkloadId};
use causeway_presence::{
    Incarnation, PresenceConfig, PresenceMessage, PresenceTracker, RowChange, WorkloadRow,
    WorkloadService,
};
use causeway_wire::codec::{from_slice, to_vec};
use std::time::{Duration, Instant};

const OWNER: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

/// A row that owns its strings, like a decoded one. IDs are random, so rows arrive unordered.
fn row(number: u64, weight: u16) -> WorkloadRow {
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
        weight,
        overlay: vec!["192.0.2.1:7000".parse().unwrap()],
        release: "0.1.0".into(),
        svid_key: [7; 32],
        older_keys: Box::default(),
        seq: 0,
        attached: true,
        member: None,
        closed_ports: Default::default(),
        instance: None,
    }
}

/// Two gateways and the wire between them.
struct Pair {
    now: Instant,
    owner: PresenceTracker,
    other: PresenceTracker,
    bytes: usize,
    messages: u64,
}

/// Measures a full sync and a full repair.
pub(crate) fn run(args: &Args, figures: &mut Figures) {
    let now = Instant::now();
    // the sidecars of this test do not probe
    let config =
        || PresenceConfig { lease: Duration::from_secs(86_400), ..PresenceConfig::default() };
    let core = |node| PresenceTracker::new(node, Incarnation(1), config(), now);
    let mut pair = Pair { now, owner: core(OWNER), other: core(OTHER), bytes: 0, messages: 0 };
    let count = args.workloads as f64;
    let of = args.workloads;
    let before = memory::in_use();
    for number in 1..=args.workloads {
        pair.owner.handle_attach(now, row(number, 100)).unwrap();
        while pair.owner.poll_event().is_some() {}
    }
    figures.record(
        format!("{of} workloads: heap per local workload"),
        (memory::in_use() - before) as f64 / count,
        "bytes",
    );

    let before = memory::in_use();
    let resident = process::pss(std::process::id());
    let begun = process::thread_worked();
    pair.owner.handle_peer_up(now, OTHER);
    pair.other.handle_peer_up(now, OWNER);
    pair.pump();
    let synced = process::thread_worked() - begun;
    assert_eq!(pair.other.workload_count() as u64, args.workloads);
    figures.record(
        format!("{of} workloads: heap per replicated workload"),
        (memory::in_use() - before) as f64 / count,
        "bytes",
    );
    let resident = (process::pss(std::process::id()) - resident) / count;
    figures.record(format!("{of} workloads: PSS per replicated workload"), resident, "bytes");
    figures.record(
        format!("{of} workloads: CPU time of a full sync, both gateways"),
        synced.as_secs_f64(),
        "s",
    );
    figures.record(
        format!("{of} workloads: full sync size per workload"),
        pair.bytes as f64 / count,
        "bytes",
    );
    figures.record(format!("{of} workloads: messages of a full sync"), pair.messages as f64, "");
    repair(&mut pair, args, figures);
}

/// Sends the other gateway a wrong delta, which it detects from the next digest.
fn repair(pair: &mut Pair, args: &Args, figures: &mut Figures) {
    let of = args.workloads;
    pair.owner.handle_attach(pair.now, row(1, 7)).unwrap();
    pair.now += PresenceConfig::default().delta_interval;
    pair.owner.handle_timeout(pair.now);
    let Some(PresenceMessage::Deltas { incarnation, from, to, changes }) =
        pair.owner.poll_transmit_to(OTHER)
    else {
        panic!("expected a message for the change");
    };
    let wrong = RowChange::Gone { workload: row(2, 0).workload, seq: changes[0].seq() };
    pair.other
        .handle_message(
            pair.now,
            OWNER,
            PresenceMessage::Deltas { incarnation, from, to, changes: vec![wrong] },
        )
        .unwrap();
    assert_eq!(pair.other.workload_count() as u64, of - 1);
    (pair.bytes, pair.messages) = (0, 0);
    let begun = process::thread_worked();
    let mut steps = 0;
    while pair.other.workload_count() as u64 != of {
        pair.now += Duration::from_millis(100);
        pair.owner.handle_timeout(pair.now);
        pair.other.handle_timeout(pair.now);
        pair.pump();
        steps += 1;
        assert!(steps < 100, "the other gateway did not detect the difference");
    }
    let took = process::thread_worked() - begun;
    figures.record(
        format!("{of} workloads: CPU time of a full repair, both gateways"),
        took.as_secs_f64(),
        "s",
    );
    figures.record(
        format!("{of} workloads: a full repair, on the wire"),
        pair.bytes as f64 / 1e6,
        "MB",
    );
    figures.record("time to detect a difference, at most", f64::from(steps) * 0.1, "s");
}

impl Pair {
    /// Passes encoded messages between the two until neither has more to send.
    fn pump(&mut self) {
        loop {
            let said = self.owner.poll_transmit_to(OTHER);
            let answered = self.other.poll_transmit_to(OWNER);
            if said.is_none() && answered.is_none() {
                return;
            }
            if let Some(message) = said {
                let message = self.carry(&message);
                self.other.handle_message(self.now, OWNER, message).unwrap();
            }
            if let Some(message) = answered {
                let message = self.carry(&message);
                self.owner.handle_message(self.now, OTHER, message).unwrap();
            }
            while self.owner.poll_event().is_some() {}
            while self.other.poll_event().is_some() {}
        }
    }

    fn carry(&mut self, message: &PresenceMessage) -> PresenceMessage {
        let bytes = to_vec(message).unwrap();
        self.bytes += bytes.len();
        self.messages += 1;
        from_slice(&bytes).unwrap()
    }
}
