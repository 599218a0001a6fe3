//! Simulates several trackers in virtual time, with message loss, delay, duplication and
//! reordering, partitions, and gateway crashes and restarts. A failing run prints its seed.
//! `SEED=N` runs only that seed, and `SEEDS=N` runs N seeds of each test.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "test code outside test functions"
)]

mod rng;
mod world;

use causeway_model::{NodeId, WorkloadId};
use causeway_presence::{PresenceConfig, PresenceEvent};
use rng::{Rng, each_seed};
use std::time::Duration;
use world::{Net, World};

const CALM: Net = Net { loss_percent: 0, delay_ms: (1, 50), repeat_percent: 0 };

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[test]
fn a_workload_that_dies_is_gone_everywhere_within_two_seconds() {
    each_seed(30, |seed| {
        let mut world = World::new(seed, 3, PresenceConfig::default(), CALM);
        let ids: Vec<WorkloadId> = (0..20).map(|_| world.birth(2)).collect();
        let phase = world.rng.below(700);
        world.run(ms(3000 + phase));
        for node in world.live() {
            assert_eq!(world.workloads_at(node).len(), 20);
        }
        ids.iter().step_by(2).for_each(|&id| world.die(id));
        world.run(ms(2000));
        for node in world.live() {
            assert_eq!(world.workloads_at(node).len(), 10, "{node}");
        }
        world.check_settled();
    });
}

#[test]
fn a_deregistration_is_sent_at_once() {
    each_seed(10, |seed| {
        let mut world = World::new(seed, 3, PresenceConfig::default(), CALM);
        let id = world.birth(2);
        world.run(ms(1000));
        world.goodbye(id);
        world.run(ms(51));
        world.check_settled();
        assert!(
            world.live().into_iter().all(|node| world.saw(node, &PresenceEvent::Gone(id)) == 1)
        );
    });
}

#[test]
fn workloads_of_a_dead_gateway_that_reattach_in_time_are_never_gone() {
    each_seed(30, |seed| {
        let mut world = World::new(seed, 3, PresenceConfig::default(), CALM);
        let ids: Vec<WorkloadId> = (0..20).map(|_| world.birth(1)).collect();
        world.run(ms(2000));
        let dead = NodeId(1 + world.rng.below(3));
        world.kill(dead);
        world.reattach_orphans(ms(0), ms(4900));
        world.run(ms(12_000));
        world.check_settled();
        for (node, id) in
            world.live().into_iter().flat_map(|node| ids.iter().map(move |&id| (node, id)))
        {
            assert_eq!(world.saw(node, &PresenceEvent::Gone(id)), 0, "{id} at {node}");
        }
    });
}

#[test]
fn workloads_of_a_restarted_gateway_that_reattach_in_time_are_never_gone() {
    each_seed(30, |seed| {
        let mut world = World::new(seed, 3, PresenceConfig::default(), CALM);
        let ids: Vec<WorkloadId> = (0..20).map(|_| world.birth(1)).collect();
        world.run(ms(2000));
        let node = NodeId(1 + world.rng.below(3));
        world.kill(node);
        let pause = ms(50 + world.rng.below(3000));
        world.run(pause);
        world.restart(node);
        world.reattach_orphans(ms(0), ms(4900).saturating_sub(pause));
        world.run(ms(12_000));
        world.check_settled();
        for (other, id) in
            world.live().into_iter().flat_map(|other| ids.iter().map(move |&id| (other, id)))
        {
            assert_eq!(world.saw(other, &PresenceEvent::Gone(id)), 0, "{id} at {other}");
        }
    });
}

#[test]
fn workloads_that_died_with_their_gateway_are_removed() {
    each_seed(10, |seed| {
        let mut world = World::new(seed, 3, PresenceConfig::default(), CALM);
        let ids: Vec<WorkloadId> = (0..20).map(|_| world.birth(1)).collect();
        world.run(ms(2000));
        let lost: Vec<WorkloadId> =
            ids.into_iter().filter(|&id| world.homes(id).contains(&NodeId(2))).collect();
        world.kill(NodeId(2));
        lost.iter().for_each(|&id| world.die(id));
        world.run(ms(6000));
        if seed % 2 == 0 {
            world.restart(NodeId(2));
        }
        world.run(ms(2000));
        world.check_settled();
    });
}

#[test]
fn a_workload_that_stops_around_the_death_of_one_of_its_gateways_is_soon_gone() {
    each_seed(300, |seed| {
        let gateways = 2 + seed % 4;
        let mut world = World::new(seed, gateways, PresenceConfig::default(), CALM);
        let ids: Vec<WorkloadId> = (0..30).map(|_| world.birth(2)).collect();
        let phase = world.rng.below(700);
        world.run(ms(3000 + phase));
        let id = ids.into_iter().find(|&id| world.homes(id).len() == 2).unwrap();
        let gateway = world.homes(id)[0];
        let stop = if world.rng.percent(30) { World::goodbye } else { World::die };
        let gap = ms(world.rng.below(2000));
        if world.rng.percent(50) {
            world.kill(gateway);
            world.run(gap);
            stop(&mut world, id);
        } else {
            stop(&mut world, id);
            world.run(gap);
            world.kill(gateway);
        }
        if world.rng.percent(30) {
            world.restart(gateway);
        }
        // a lease, and a heartbeat or probe that shows the other gateway not to be cut off
        world.run(ms(2300));
        for node in world.live() {
            assert!(!world.workloads_at(node).contains(&id), "{node} of {gateways}");
        }
    });
}

#[test]
fn a_workload_keeps_its_grace_period_at_a_gateway_that_heard_it_after_a_withdrawal() {
    each_seed(40, |seed| {
        let mut world = World::new(seed, 3, PresenceConfig::default(), CALM);
        let ids: Vec<WorkloadId> = (0..30).map(|_| world.birth(2)).collect();
        let phase = world.rng.below(700);
        world.run(ms(3000 + phase));
        let id = ids.into_iter().find(|&id| world.homes(id) == [NodeId(1), NodeId(2)]).unwrap();
        world.drop_probes_to(NodeId(1));
        // two leases and a heartbeat
        world.run(ms(3700));
        world.kill(NodeId(2));
        world.restart(NodeId(2));
        world.run(ms(2000));
        assert_eq!(world.saw(NodeId(3), &PresenceEvent::Gone(id)), 0);
    });
}

#[test]
fn a_gateway_that_is_cut_off_briefly_drops_no_workload() {
    each_seed(40, |seed| {
        let gateways = 2 + seed % 4;
        let mut world = World::new(seed, gateways, PresenceConfig::default(), CALM);
        let ids: Vec<WorkloadId> = (0..30).map(|_| world.birth(2)).collect();
        let phase = world.rng.below(700);
        world.run(ms(3000 + phase));
        let shared: Vec<_> = ids.into_iter().filter(|&id| world.homes(id).len() == 2).collect();
        (2..=gateways).for_each(|other| world.cut(NodeId(1), NodeId(other)));
        world.drop_probes_to(NodeId(1));
        world.run(ms(5000));
        for (node, id) in world.live().into_iter().flat_map(|n| shared.iter().map(move |w| (n, w)))
        {
            assert_eq!(world.saw(node, &PresenceEvent::Gone(*id)), 0, "{id} at {node}");
        }
    });
}

#[test]
fn a_workload_returns_with_the_only_gateway_that_still_hears_it() {
    each_seed(10, |seed| {
        let mut world = World::new(seed, 3, PresenceConfig::default(), CALM);
        let ids: Vec<WorkloadId> = (0..30).map(|_| world.birth(2)).collect();
        world.run(ms(3000));
        let id = ids.into_iter().find(|&id| world.homes(id) == [NodeId(1), NodeId(2)]).unwrap();
        world.drop_probes_to(NodeId(1));
        [1, 3].into_iter().for_each(|other| world.cut(NodeId(2), NodeId(other)));
        world.run(ms(3000));
        assert!(!world.workloads_at(NodeId(3)).contains(&id));
        world.heal(NodeId(2), NodeId(3));
        world.run(ms(200));
        assert!(world.workloads_at(NodeId(3)).contains(&id));
    });
}

#[test]
fn a_short_partition_is_not_noticed_and_a_long_one_heals() {
    each_seed(10, |seed| {
        for (length, gone) in [(4000, 0), (9000, 1)] {
            let mut world = World::new(seed, 2, PresenceConfig::default(), CALM);
            let ids: Vec<WorkloadId> = (0..10).map(|_| world.birth(1)).collect();
            world.run(ms(2000));
            world.cut(NodeId(1), NodeId(2));
            world.run(ms(length));
            world.heal(NodeId(1), NodeId(2));
            world.run(ms(2000));
            world.check_settled();
            for id in ids {
                let home = world.homes(id)[0];
                let other = NodeId(3 - home.0);
                assert_eq!(
                    (
                        world.saw(home, &PresenceEvent::Gone(id)),
                        world.saw(other, &PresenceEvent::Gone(id))
                    ),
                    (0, gone)
                );
            }
        }
    });
}

#[test]
fn after_chaos_all_gateways_agree_within_ten_seconds() {
    let mut gaps = 0;
    let mut fenced = 0;
    each_seed(60, |seed| {
        let config = PresenceConfig {
            max_rows_per_message: 4,
            max_tombstones: 6,
            ..PresenceConfig::default()
        };
        let gateways = 2 + seed % 3;
        let mut world = World::new(seed, gateways, config, CALM);
        (0..20).for_each(|_| _ = world.birth(1 + seed % 2));
        world.run(ms(1000));
        for _ in 0..120 {
            disturb(&mut world);
            let pause = world.rng.below(300);
            world.run(ms(pause));
        }
        world.end_disturbance();
        world.net = CALM;
        world.run(ms(10_000));
        world.check_settled();
        gaps += world.counters().map(|counters| counters.requests).sum::<u64>();
        fenced += world.counters().map(|counters| counters.fenced_messages).sum::<u64>();
    });
    if std::env::var_os("SEED").is_none() {
        assert!(
            gaps > 100 && fenced > 0,
            "the chaos was too tame: {gaps} gaps, {fenced} fenced messages"
        );
    }
}

fn disturb(world: &mut World) {
    let a = world.rng.below(world.size()) + 1;
    let b = world.rng.below(world.size()) + 1;
    match world.rng.below(20) {
        0..4 => _ = world.birth(1 + a % 2),
        4..6 => with_any(world, World::die),
        6 => with_any(world, World::goodbye),
        7..10 => with_any(world, World::change_health),
        10..12 => with_any(world, World::relocate),
        12 => with_any(world, World::detach),
        13 => with_any(world, World::change_release),
        14 => world.cut(NodeId(a), NodeId(b)),
        15..17 => world.heal(NodeId(a), NodeId(b)),
        17 => {
            world.kill(NodeId(a));
            if world.rng.percent(50) {
                world.restart(NodeId(a));
            }
            world.reattach_orphans(ms(100), ms(4000));
        }
        18 => world.restart(NodeId(a)),
        _ => {
            let loss_percent = world.rng.below(40);
            let longest = 1 + world.rng.below(400);
            world.net =
                Net { loss_percent, delay_ms: (0, longest), repeat_percent: world.rng.below(10) };
        }
    }
}

fn with_any(world: &mut World, act: fn(&mut World, WorkloadId)) {
    let ids: Vec<WorkloadId> = world.all();
    if let Some(&id) = world.rng.pick(&ids) {
        act(world, id);
    }
}

#[test]
fn a_large_table_syncs_in_parts_despite_loss() {
    each_seed(5, |seed| {
        let config = PresenceConfig {
            max_rows_per_message: 8,
            max_tombstones: 4,
            ..PresenceConfig::default()
        };
        let mut world = World::new(seed, 2, config, CALM);
        (0..300).for_each(|_| _ = world.birth(1));
        world.run(ms(2000));
        world.cut(NodeId(1), NodeId(2));
        world.run(ms(9000));
        world.all().into_iter().step_by(3).for_each(|id| world.goodbye(id));
        world.net = Net { loss_percent: 1, delay_ms: (5, 5), repeat_percent: 2 };
        world.heal(NodeId(1), NodeId(2));
        world.run(ms(10_000));
        world.check_settled();
    });
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run = || {
        let mut world =
            World::new(7, 3, PresenceConfig::default(), Net { loss_percent: 10, ..CALM });
        (0..10).for_each(|_| _ = world.birth(2));
        world.run(ms(1000));
        (0..40).for_each(|_| {
            disturb(&mut world);
            world.run(ms(100));
        });
        world.fingerprint()
    };
    assert_eq!(run(), run());
    let mut rng = Rng::new(1);
    assert_ne!(rng.below(1 << 40), rng.below(1 << 40));
}
