//! Idle links send less, and reach the same verdicts in the same time.

use super::*;

/// Two pairs that have been idle for some seconds and `steps`.
fn idle_world(steps: u32) -> World {
    let (a1, a2, b1, b2) = four();
    let mut world = World::new(&[(a1, b1), (a2, b2)]);
    world.gateways.iter_mut().for_each(|(id, health)| health.allow_idle(id.node));
    world.run(6, |_, _| {});
    (0..steps).for_each(|_| world.step());
    assert!(world.gateways.values().all(LinkHealth::is_idle));
    world
}

/// The heartbeats that `sender` sends in 30 s, while `busy` has traffic.
fn count_heartbeats(world: &mut World, sender: GatewayId, busy: Option<GatewayId>) -> usize {
    let mut count = 0;
    for _ in 0..3000 {
        if let Some(busy) = busy {
            world.gateways.get_mut(&busy).unwrap().keep_active(world.now);
        }
        world.step();
        let new = world
            .queue
            .iter()
            .filter(|queued| queued.0 == world.now + LATENCY && queued.1 == sender);
        count += new.filter(|queued| matches!(queued.3, Message::Heartbeat(_))).count();
        let statuses = world.gateways[&sender].pair_statuses(world.now);
        assert!(statuses.iter().all(|status| status.2 == PairConnectivity::Up), "{statuses:?}");
    }
    count
}

#[test]
fn each_side_sends_by_its_own_traffic_and_measures_no_loss() {
    let (a1, _, b1, _) = four();
    for sender in [a1, b1] {
        for busy in [None, Some(a1), Some(b1)] {
            let mut world = idle_world(0);
            let count = count_heartbeats(&mut world, sender, busy);
            let expected = if busy == Some(sender) { 60 } else { 20 };
            assert!(count.abs_diff(expected) <= 1, "{sender:?} {busy:?}: {count}");
            let pair = world.gateways[&sender].pair(NodeId(1)).unwrap();
            assert_eq!((pair.loss_in(world.now), pair.loss_out(world.now)), (Some(0), Some(0)));
            assert_eq!(pair.rtt(), Some(LATENCY * 2));
        }
    }
}

#[test]
fn a_peer_that_reconnects_with_an_older_release_gets_the_short_interval() {
    let (a1, _, b1, _) = four();
    let mut world = idle_world(0);
    world.connect(a1, b1);
    assert_eq!(count_heartbeats(&mut world, a1, None), 60);
}

#[test]
fn one_way_loss_is_seen_at_both_ends() {
    let (a1, _, b1, _) = four();
    for (from, to) in [(a1, b1), (b1, a1)] {
        for steps in (0..150).step_by(10) {
            let mut world = idle_world(steps);
            world.cut = vec![(from, to)];
            world.expect(8, a1, b1, PairConnectivity::OneWay { from, to });
        }
    }
}

#[test]
fn a_cut_between_a_heartbeat_and_its_reply_is_not_one_way() {
    let (a1, _, b1, _) = four();
    for steps in (0..150).step_by(4) {
        let mut world = idle_world(steps);
        world.cut = vec![(a1, b1), (b1, a1)];
        world.expect(5, a1, b1, PairConnectivity::Silent);
    }
}

#[test]
fn a_lost_heartbeat_ends_idleness_for_a_while_and_the_pair_stays_up() {
    let (a1, _, b1, _) = four();
    for from in [a1, b1] {
        let mut world = idle_world(0);
        let is_lost = |queued: &mut (Instant, GatewayId, GatewayId, Message)| {
            queued.1 == from && matches!(queued.3, Message::Heartbeat(_))
        };
        while world.queue.extract_if(.., is_lost).count() == 0 {
            world.step();
        }
        let mut was_active = false;
        world.run(30, |world, _| {
            was_active |= !world.gateways[&from].is_idle();
            assert_eq!([world.verdict(a1, b1), world.verdict(b1, a1)], [PairConnectivity::Up; 2]);
        });
        assert!(was_active && world.gateways.values().all(LinkHealth::is_idle));
    }
}
