//! Packets on routes that form a loop.

use super::*;

/// Clusters 1 to 5 in a full mesh. Each routes packets for cluster 9 to its entry in `next`, even
/// if that forms a loop.
fn circle(next: &[u32]) -> Vec<ForwardingTables> {
    let all: Vec<u32> = (1..=5).chain([8]).collect();
    let at = |(own, &next): (u32, &u32)| {
        let others: Vec<u32> = all.iter().copied().filter(|&id| id != own).collect();
        let nodes = [u64::from(next) * 10, u64::from(next) * 11];
        let origins: Vec<(u32, &[u32])> = others.iter().map(|&id| (id, &all[..])).collect();
        build(own, &others, transit(&[Hop { to: 9, via: next, nodes: &nodes }], &origins), |_| {})
    };
    (1..=5).zip(next).map(at).collect()
}

/// Counts how often a packet from cluster 8 is relayed after it arrives at cluster 1.
fn relayed(clusters: &[ForwardingTables]) -> usize {
    let mut at = 1;
    let mut from = cluster(8);
    let mut hops = MAX_HOPS;
    let mut count = 0;
    loop {
        let envelope = Envelope { scope: EnvelopeScope::Transit, hops, origin: cluster(8) };
        let class = Some(SourceClass::Link(from, NodeId(u64::from(from.get()) * 10)));
        match route_envelope(&clusters[at - 1], class, &envelope, &short(workload(9, ATTACHED))) {
            EnvelopeAction::Relay(path, left) => {
                assert!(left < hops);
                (from, hops, count) = (cluster(u32::try_from(at).unwrap()), left, count + 1);
                let next = path.target.cluster().unwrap();
                if !(1..=5).contains(&next.get()) {
                    return count;
                }
                at = usize::try_from(next.get()).unwrap();
            }
            EnvelopeAction::Open(PacketAction::Drop(DropReason::Loop)) => return count,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn stale_routes_cannot_loop_a_packet_forever() {
    assert_eq!(relayed(&circle(&[2, 3, 1, 1, 1])), usize::from(MAX_HOPS));
    assert_eq!(relayed(&circle(&[2, 1, 1, 1, 1])), 1, "nothing goes back to where it came from");
}

proptest! {
    #[test]
    fn a_packet_is_relayed_at_most_max_hops_times(
        next in prop::collection::vec(1u32..=5, 5)
    ) {
        let next: Vec<u32> = (1u32..).zip(next).map(
            |(own, to)| if to == own { own % 5 + 1 } else { to }
        ).collect();
        prop_assert!(relayed(&circle(&next)) <= usize::from(MAX_HOPS));
    }
}
