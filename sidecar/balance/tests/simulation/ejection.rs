//! Which failing endpoints are ejected, and for how long.

use crate::world::{Behavior, REMOTE, SEEDS, Server, World, ZONE, ms};
use causeway_balance::BalancerSettings;
use std::time::Duration;

fn ten() -> Vec<Server> {
    vec![Server::new(ZONE, ms(5)); 10]
}

fn run(world: &mut World, time: Duration) {
    let until = world.elapsed() + time;
    while world.elapsed() < until {
        world.connect();
        assert!(world.balancer.ejected() <= 1, "the other nine are never ejected");
    }
}

#[test]
fn a_failing_endpoint_is_ejected_within_a_second_and_returns() {
    for behavior in [Behavior::Refuses, Behavior::Breaks, Behavior::Hangs] {
        for seed in 0..SEEDS {
            let mut world = World::new(seed, BalancerSettings::default(), ten());
            run(&mut world, ms(1000));
            world.servers.get_mut(&7).unwrap().behavior = behavior;
            let failed = world.elapsed();
            run(&mut world, ms(11_000));
            let all = world.log.iter().filter(|served| served.at > failed + ms(1000));
            let to_it = all.filter(|served| served.by == 7).count();
            // One trial per ejection. The 0.5 s and 1 s ejections both began within the first
            // second.
            assert!(to_it <= 5, "seed {seed}, {behavior:?}: {to_it} trials");
            assert!(to_it >= 1, "seed {seed}, {behavior:?}: it is never tried again");
            world.servers.get_mut(&7).unwrap().behavior = Behavior::Healthy;
            // Outlast the longest ejection that can be in progress.
            run(&mut world, ms(22_000));
            let from = world.elapsed();
            run(&mut world, ms(5000));
            let counts = world.counts(from);
            let all: usize = counts.values().sum();
            assert!(
                (all / 14..all / 7).contains(&counts[&7]),
                "seed {seed}, {behavior:?}: {counts:?}"
            );
        }
    }
}

#[test]
fn a_failing_endpoint_causes_no_failed_connection() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed, BalancerSettings::default(), ten());
        world.servers.values_mut().take(3).for_each(|server| server.behavior = Behavior::Refuses);
        let mut lost = 0;
        while world.elapsed() < ms(10_000) {
            lost += u32::from(!world.connect());
        }
        // One connection may spend its three attempts on the three failing endpoints before any is
        // ejected.
        assert!(lost <= 1, "seed {seed}: {lost}");
    }
}

#[test]
fn not_more_than_half_are_ejected() {
    for seed in 0..SEEDS {
        let mut world = World::new(seed, BalancerSettings::default(), ten());
        world.servers.values_mut().take(8).for_each(|server| server.behavior = Behavior::Refuses);
        while world.elapsed() < ms(20_000) {
            world.connect();
        }
        let counts = world.counts(ms(10_000));
        let (well, failing): (Vec<_>, Vec<_>) = counts.iter().partition(|(key, _)| **key >= 8);
        // Three of the five endpoints that are not ejected are failing.
        let failing: usize = failing.into_iter().map(|(_, count)| count).sum();
        let well: usize = well.into_iter().map(|(_, count)| count).sum();
        assert!(well > 0 && failing > well / 10, "seed {seed}: {counts:?}");
    }
}

#[test]
fn the_last_endpoint_is_never_ejected() {
    for count in 1..=3 {
        for seed in 0..SEEDS {
            let mut world = World::new(
                seed,
                BalancerSettings::default(),
                vec![Server::new(ZONE, ms(5)); count],
            );
            for server in world.servers.values_mut() {
                server.behavior = Behavior::Breaks;
            }
            for _ in 0..100 {
                let before = world.log.len();
                assert!(!world.connect());
                assert!(world.log.len() > before, "seed {seed}: nobody was tried");
            }
            world.servers.values_mut().for_each(|server| server.behavior = Behavior::Healthy);
            assert!(world.connect(), "seed {seed}: {count}");
        }
    }
}

#[test]
fn the_only_endpoint_of_a_tier_is_ejected_if_another_tier_exists() {
    for seed in 0..SEEDS {
        let servers = [Server::new(ZONE, ms(1)), Server::new(REMOTE, ms(40))];
        let mut world = World::new(seed, BalancerSettings::default(), servers);
        world.servers.get_mut(&0).unwrap().behavior = Behavior::Refuses;
        let until = ms(10_000);
        while world.elapsed() < until {
            assert!(world.connect(), "seed {seed}");
        }
        let counts = world.counts(ms(1000));
        assert!(counts[&0] <= 5 && counts[&1] > 100, "seed {seed}: {counts:?}");
        world.servers.get_mut(&0).unwrap().behavior = Behavior::Healthy;
        while world.elapsed() < until + ms(20_000) {
            world.connect();
        }
        let counts = world.counts(until + ms(16_000));
        assert!(counts[&0] > 100 && counts[&1] == 0, "seed {seed}: {counts:?}");
    }
}
