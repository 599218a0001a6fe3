//! Property tests with arbitrary messages from siblings.

use super::*;
use proptest::prelude::*;

fn any_change() -> impl Strategy<Value = RowChange> {
    let up = (0u64..6, 0u64..12, any::<bool>(), any::<bool>()).prop_map(
        |(workload, seq, attached, sick)| {
            let mut row = WorkloadRow { seq, attached, ..row(workload, &["a.b"]) };
            row.release = if sick { "x".repeat(65) } else { "2".into() };
            RowChange::Up(Arc::new(row))
        },
    );
    let gone = (0u64..6, 0u64..12)
        .prop_map(|(workload, seq)| RowChange::Gone { workload: WorkloadId(workload), seq });
    prop_oneof![9 => up, 3 => gone]
}

fn any_message() -> impl Strategy<Value = PresenceMessage> {
    let incarnation = || (0u64..3).prop_map(Incarnation);
    let version = || prop_oneof![20 => 0u64..12, 1 => Just(u64::MAX)];
    let digest = || (0u64..3, 0u64..3).prop_map(|(count, hash)| TableDigest { count, hash });
    let changes = || {
        prop::collection::vec(any_change(), 0..4).prop_map(|mut changes| {
            changes.sort_by_key(RowChange::seq);
            changes
        })
    };
    let deltas = (incarnation(), 0u64..12, changes()).prop_map(|(incarnation, from, changes)| {
        let to = changes.last().map_or(from, RowChange::seq);
        PresenceMessage::Deltas { incarnation, from, to, changes }
    });
    let snapshot = (incarnation(), version(), 0u32..3, any::<bool>(), changes()).prop_map(
        |(incarnation, version, part, last, changes)| {
            let row = |change| if let RowChange::Up(row) = change { Some(row) } else { None };
            PresenceMessage::Snapshot {
                incarnation,
                version,
                part,
                last,
                rows: changes.into_iter().filter_map(row).collect(),
            }
        },
    );
    prop_oneof![
        (incarnation(), version(), digest()).prop_map(|(incarnation, version, digest)| {
            PresenceMessage::Hello { incarnation, version, digest }
        }),
        (incarnation(), version(), digest()).prop_map(|(incarnation, version, digest)| {
            PresenceMessage::Digest { incarnation, version, digest }
        }),
        (incarnation(), version(), any::<bool>()).prop_map(|(incarnation, have, full)| {
            PresenceMessage::SnapshotRequest { incarnation, have, full }
        }),
        (incarnation(), version())
            .prop_map(|(incarnation, version)| PresenceMessage::Heartbeat { incarnation, version }),
        deltas,
        snapshot,
    ]
}

proptest! {
    /// No message from a sibling can alter the rows owned by this gateway or another sibling, or
    /// make the counts inconsistent.
    #[test]
    fn a_hostile_sibling_affects_only_its_own_rows(
        messages in prop::collection::vec((any_message(), 0u64..400), 1..60)
    ) {
        let mut now = Instant::now();
        let config = PresenceConfig {
            max_rows_per_gateway: 4, max_rows: 6, ..PresenceConfig::default()
        };
        let mut core = PresenceTracker::new(A, Incarnation(1), config, now);
        [B, C].into_iter().for_each(|peer| core.handle_peer_up(now, peer));
        let mine = row(1, &["a.b"]);
        core.handle_attach(now, mine.clone()).unwrap();
        core.handle_message(now, B, deltas(1, 0, vec![row(2, &["a.b"])])).unwrap();
        for (message, pause) in messages {
            now += ms(pause);
            core.handle_seen(now, WorkloadId(1));
            core.handle_message(now, B, heartbeat(1, 1)).unwrap();
            drop(core.handle_message(now, C, message));
            advance(&mut core, now);
            while core.poll_transmit().is_some() {}
            let own = core.get(WorkloadId(1)).unwrap();
            prop_assert!(own.alive && own.row.has_same_endpoint(&mine));
            prop_assert!(core.get(WorkloadId(2)).unwrap().gateways.contains(&B));
            prop_assert!(core.peers().all(|peer| peer.rows <= 4));
            prop_assert!(core.peers().map(|peer| peer.rows).sum::<usize>() <= 6);
            let a_b = "a.b".parse().unwrap();
            let serving = core.workloads().filter(|view| view.row.service(&a_b).is_some()).count();
            prop_assert_eq!(core.counts(&a_b), (serving, core.endpoints(&a_b).count()));
        }
    }
}
