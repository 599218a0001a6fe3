//! Reuse of exports received from another gateway of the peer, or before a restart.

use super::*;
use crate::peer::digest_sync::SHARE_SET_DELAY;
use causeway_wire::link::ExportsDigest;

fn sets(world: &World) -> Vec<*const OfferSet> {
    let nodes = world.imports.nodes.values().map(|node| Arc::as_ptr(node.importer.offers()));
    nodes.chain([Arc::as_ptr(&world.imports.merged)]).collect()
}

fn set(world: &mut World, node: NodeId, list: &[(u64, u32)]) {
    world.exporters.get_mut(&node).unwrap().set_exports(offers(list));
}

#[test]
fn exports_received_from_another_gateway_are_not_fetched_again() {
    let mut world = World::new();
    world.open(A);
    world.open(B);
    world.tell(A, &[(1, 5), (2, 5)]);
    set(&mut world, B, &[(1, 5), (2, 5)]);
    assert_eq!(
        world.digest(B),
        DigestOutcome {
            action: DigestAction::InSync,
            adopted: true,
            change: ImportChange::default()
        }
    );
    assert_eq!((world.imports.adopted(), world.imports.active_nodes().count()), (1, 2));
    let sets = sets(&world);
    assert!(sets.iter().all(|set| *set == sets[0]), "one set for all: {sets:?}");
    // A delta applies on top of the adopted set.
    let change = world.tell(B, &[(1, 5), (2, 4)]);
    assert_eq!((world.held(), change.changed.len()), (vec![(1, 5), (2, 4)], 1));
    assert_eq!(
        world.imports.nodes[&A].importer.offers().get(ServiceHandle(2)).unwrap().counts().0,
        5
    );
}

#[test]
fn a_restart_with_the_same_exports_needs_no_snapshot() {
    let mut world = World::new();
    world.open(A);
    world.tell(A, &[(1, 5)]);
    world.exporters.insert(A, Exporter::new(causeway_model::Epoch(77)));
    set(&mut world, A, &[(1, 5)]);
    let said = world.digest(A);
    assert_eq!((said.action, world.imports.adopted()), (DigestAction::InSync, 1));
    assert!(world.tell(A, &[(1, 6)]).changed.len() == 1 && world.held() == [(1, 6)]);
}

#[test]
fn offers_adopted_by_an_active_gateway_appear_in_queries() {
    let mut world = World::new();
    world.open(A);
    world.open(B);
    world.tell(B, &[(1, 5), (3, 5)]);
    world.tell(A, &[(1, 4), (2, 5)]);
    assert_eq!(world.held(), [(1, 4), (2, 5), (3, 5)]);
    // The delta that would bring A to the same state as B is lost.
    set(&mut world, A, &[(1, 5), (3, 5)]);
    let said = world.digest(A);
    assert_eq!((said.action, world.held()), (DigestAction::InSync, vec![(1, 5), (3, 5)]));
    assert_eq!(said.change.changed.len(), 2, "{:?}", said.change.changed);
}

#[test]
fn a_flood_of_digests_does_not_rescan_all_offers() {
    let mut world = World::new();
    world.open(A);
    world.open(B);
    world.tell(A, &[(1, 5)]);
    world.tell(B, &[(1, 4)]);
    let digests = [A, B].map(|node| world.exporters[&node].digest());
    let epoch = causeway_model::Epoch;
    let mut changed = 0;
    for number in 0..1000 {
        world.now += Duration::from_millis(1);
        // B alternates between A's digest and its own.
        let digest = ExportsDigest {
            epoch: epoch(100 + number),
            ..digests[usize::from(number % 2 == 1)].clone()
        };
        let said = world.imports.handle_digest(world.now, B, &digest, SnapshotFetch::Allowed);
        changed += said.change.changed.len();
    }
    assert!(changed <= 1, "{changed} changes in a second");
    world.pass(2);
    assert_eq!(world.digest(A).action, DigestAction::InSync);
    let digest = ExportsDigest { epoch: epoch(2000), ..digests[0].clone() };
    assert!(
        world.imports.handle_digest(world.now, B, &digest, SnapshotFetch::Allowed).adopted,
        "later it is looked at again"
    );
}

#[test]
fn snapshots_are_fetched_one_at_a_time_without_starvation() {
    let mut world = World::new();
    world.open(A);
    world.open(B);
    set(&mut world, A, &[(1, 5)]);
    set(&mut world, B, &[(1, 4)]);
    let digest = world.exporters[&A].digest();
    let refused = world.imports.handle_digest(world.now, A, &digest, SnapshotFetch::Deferred);
    assert_eq!((refused.action, world.imports.is_fetching(world.now)), (DigestAction::Wait, false));
    assert_eq!(world.digest(A).action, DigestAction::RequestSnapshot);
    assert!(world.imports.is_fetching(world.now));
    assert_eq!(world.digest(B).action, DigestAction::Wait, "the other one's turn comes next");
    // The request is lost, so the snapshot is requested from another gateway.
    world.pass(2);
    assert_eq!(world.digest(B).action, DigestAction::RequestSnapshot);
    // A snapshot whose parts arrive slowly blocks other gateways only for a limited time.
    let many: Vec<(u64, u32)> = (0..3000).map(|handle| (handle, 5)).collect();
    set(&mut world, B, &many);
    let first = world.exporters[&B].snapshot().remove(0);
    let begun = world.now;
    let mut waited = Duration::ZERO;
    for index in 0.. {
        world.now = begun + Duration::from_secs(2) * index;
        let part = causeway_wire::link::SnapshotPart { index, last: false };
        let frame = Exports { snapshot: Some(part), upserts: Vec::new(), ..first.clone() };
        world.imports.handle_exports(world.now, B, frame).unwrap();
        match world.digest(A).action {
            DigestAction::RequestSnapshot => break,
            verdict => assert_eq!(verdict, DigestAction::Wait),
        }
        waited = world.now - begun;
        assert!(waited < Duration::from_secs(20));
    }
    assert_eq!(waited, Duration::from_secs(8));
}

#[test]
fn gateways_that_agree_for_a_while_share_one_set() {
    let mut world = World::new();
    world.open(A);
    world.open(B);
    world.tell(A, &[(1, 5), (2, 5)]);
    world.tell(B, &[(1, 5)]);
    world.tell(B, &[(1, 5), (2, 5)]);
    let distinct = |world: &World| sets(world).into_iter().collect::<BTreeSet<_>>().len();
    assert!(distinct(&world) > 1);
    for _ in 0..SHARE_SET_DELAY.as_secs() {
        world.digest(A);
        assert!(distinct(&world) > 1, "it may change again at once");
        world.pass(1);
        world.digest(B);
    }
    world.digest(A);
    assert_eq!(distinct(&world), 1);
    world.tell(A, &[(1, 5)]);
    assert_eq!(world.held(), [(1, 5), (2, 5)], "the other one offers it yet");
    world.tell(B, &[(1, 5)]);
    assert_eq!(world.held(), [(1, 5)]);
}
