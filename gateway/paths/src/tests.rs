//! The selector on simulated networks. `SEEDS` sets the number of random ones.

mod network;

use crate::{LinkPathCandidate, LinkPathId, PathFault, PathSelector, SentCounts};
use causeway_model::NodeId;
use causeway_wire::cid::rendezvous;
use causeway_wire::probe::ArrivalReport;
use network::{MBIT, SimulatedHop, SimulatedLink, hop, transit, udp};
use std::time::{Duration, Instant};

fn seeds() -> impl Iterator<Item = u64> {
    let count = std::env::var("SEEDS").map_or(4, |seeds| seeds.parse().unwrap());
    (0..count).inspect(|seed| println!("seed {seed}"))
}

fn pick<T: Copy>(seed: u64, aspect: u64, choices: &[T]) -> T {
    choices[usize::try_from(rendezvous(seed, aspect) % choices.len() as u64).unwrap()]
}

/// Three source ports on the direct hop 1 and transit on hop 2, behind the uplink 0.
fn with_transit(seed: u64, rtt: u64) -> SimulatedLink {
    let direct: &[usize] = &[0, 1];
    let paths = [(udp(0), direct), (udp(1), direct), (udp(2), direct), (transit(), &[0, 2])];
    SimulatedLink::new(seed, &[hop(20, 0), hop(100, rtt), hop(100, rtt * 3 / 2)], &paths)
}

fn fault_name(link: &SimulatedLink) -> Option<&'static str> {
    link.selector.report().fault.map(|(fault, _)| match fault {
        PathFault::Loss(_) => "loss",
        PathFault::Delay(_) => "delay",
        PathFault::Throttled(_) => "throttled",
    })
}

#[test]
fn traffic_leaves_a_degraded_path_once_and_returns_after_the_repair() {
    for seed in seeds() {
        let rtt = pick(seed, 0, &[10, 40, 80]);
        let clean = hop(100, rtt);
        let buffer = pick(seed, 1, &[20_000, 100_000, 500_000]);
        for (name, degraded) in [
            ("loss", SimulatedHop { loss_percent: 30, ..clean }),
            ("delay", hop(100, rtt + 200)),
            ("throttled", SimulatedHop { rate: MBIT, buffer, ..clean }),
            ("throttled", SimulatedHop { rate: MBIT, is_policer: true, ..clean }),
        ] {
            let mut link = with_transit(seed, rtt);
            link.window = if name == "throttled" { rtt * 2 } else { pick(seed, 2, &[1, rtt * 2]) };
            link.run(5);
            link.hops[1] = degraded;
            link.run(4);
            assert_eq!(link.current(), 3, "{degraded:?}");
            link.run(50);
            assert_eq!((fault_name(&link), link.selector.report().moves), (Some(name), 1));
            link.hops[1] = clean;
            link.run(20);
            assert_eq!((link.current(), fault_name(&link)), (0, None), "{degraded:?}");
        }
    }
}

#[test]
fn a_slow_line_with_a_queue_gets_few_probes_even_during_a_search() {
    let paths: Vec<_> = (0..6).map(|port| (udp(port), &[0_usize][..])).collect();
    let probes_per_second = |mbit, window| {
        let mut link = SimulatedLink::new(0, &[hop(mbit, 40)], &paths);
        link.window = window;
        let second = |_| {
            let before = link.probes();
            link.run(1);
            link.probes() - before
        };
        (0..20).map(second).collect::<Vec<_>>()
    };
    let queued = probes_per_second(5, 45);
    assert!(queued.iter().all(|probes| *probes <= 300), "{queued:?}");
    for (mbit, window) in [(5, 5), (20, 160)] {
        let usual = probes_per_second(mbit, window);
        assert!(usual[2..].iter().all(|probes| *probes >= 100), "{usual:?}");
    }
}

#[test]
fn own_congestion_and_equal_paths_move_nothing_in_ten_minutes() {
    for seed in seeds().take(100) {
        let bottleneck = SimulatedHop {
            buffer: pick(seed, 0, &[10_000, 60_000, 500_000]),
            is_policer: pick(seed, 1, &[false, false, true]),
            loss_percent: pick(seed, 2, &[0, 0, 1, 5]),
            ..hop(10, 40)
        };
        for other in [0, 1] {
            let paths: [(_, &[usize]); 2] = [(udp(0), &[0]), (udp(1), &[other])];
            let mut link = SimulatedLink::new(seed, &[bottleneck; 2], &paths);
            link.window = pick(seed, 3, &[80, 300]);
            link.run(600);
            assert_eq!(
                (link.selector.report().moves, fault_name(&link)),
                (0, None),
                "{bottleneck:?}"
            );
            assert!(link.padding_share() <= 2, "{} %: {bottleneck:?}", link.padding_share());
        }
    }
}

#[test]
fn equal_loss_under_light_traffic_is_no_reason_to_move() {
    for seed in seeds() {
        let mut link = with_transit(seed, 40);
        (link.window, link.hops[0].loss_percent) = (1, pick(seed, 0, &[3, 10, 30]));
        link.run(600);
        assert_eq!(link.selector.report().moves, 0, "{:?}", link.hops[0]);
    }
}

#[test]
fn a_transfer_leaves_moderate_loss_only_for_a_path_without_it() {
    // with these seeds, the path that was left loses almost nothing for a second
    for seed in seeds().chain([55, 65]) {
        for (other_loss, moves) in [(4, 0), (0, 1)] {
            let paths: [(_, &[usize]); 2] = [(udp(0), &[0]), (udp(1), &[1])];
            let mut link = SimulatedLink::new(seed, &[hop(20, 40); 2], &paths);
            link.window = 80;
            link.run(5);
            link.hops[0].loss_percent = 8;
            link.hops[1].loss_percent = other_loss;
            link.run(120);
            assert_eq!(link.selector.report().moves, moves, "{other_loss} % on the other path");
        }
    }
}

#[test]
fn a_path_that_was_always_throttled_is_left_for_a_much_faster_one() {
    let mut link = with_transit(1, 40);
    (link.window, link.hops[1].rate) = (80, MBIT);
    link.run(10);
    assert_eq!((link.current(), fault_name(&link)), (3, Some("throttled")));
    link.window = 0;
    link.run(610);
    assert_eq!(link.current(), 0, "the limit no longer matters");
}

#[test]
fn a_clean_but_slower_path_is_not_chosen() {
    let mut link = with_transit(1, 40);
    (link.window, link.hops[2].rate) = (80, MBIT);
    link.run(5);
    link.hops[1].rate = 4 * MBIT;
    link.run(60);
    assert_eq!((link.selector.report().moves, fault_name(&link)), (0, Some("throttled")));
    (link.window, link.hops[1].rate) = (300, 100 * MBIT);
    link.run(5);
    assert_eq!(fault_name(&link), None, "the queue that remains is our own");
}

#[test]
fn the_reported_fault_follows_what_the_avoided_path_does() {
    let mut link = with_transit(1, 40);
    (link.window, link.hops[1].loss_percent) = (1, 30);
    link.run(10);
    let policer = SimulatedHop { rate: MBIT / 4, is_policer: true, ..hop(100, 40) };
    for (name, degraded) in [("delay", hop(100, 240)), ("throttled", policer)] {
        link.hops[1] = degraded;
        link.run(30);
        assert_eq!((fault_name(&link), link.selector.report().moves), (Some(name), 1));
    }
}

#[test]
fn a_fault_that_ends_with_the_move_is_not_confirmed() {
    for (loss_after, is_confirmed) in [(0, false), (30, true)] {
        let mut link = with_transit(1, 40);
        (link.window, link.hops[1].loss_percent) = (1, 30);
        link.run(3);
        link.hops[1].loss_percent = loss_after;
        link.run(5);
        assert_eq!((link.current(), link.selector.report().is_fault_confirmed), (3, is_confirmed));
    }
}

#[test]
fn traffic_returns_although_it_fills_the_uplink_of_both_paths() {
    let mut link = with_transit(1, 40);
    link.window = 200;
    link.run(5);
    link.hops[1].rate = 4 * MBIT;
    link.run(10);
    assert_eq!((link.current(), fault_name(&link)), (3, Some("throttled")));
    (link.window, link.hops[1].rate) = (1000, 100 * MBIT);
    link.run(30);
    assert_eq!(link.current(), 0);
}

#[test]
fn a_search_follows_a_connection_to_another_default_path() {
    for after in (400..2400).step_by(200) {
        let mut link = with_transit(1, 40);
        link.window = 80;
        link.run(5);
        (link.hops[1].rate, link.hops[1].is_policer) = (MBIT, true);
        link.run_millis(after);
        link.usual = 2;
        link.run_millis(4000 - after);
        assert_eq!(link.current(), 3, "after {after} ms");
    }
}

#[test]
fn lost_mtu_probes_are_no_reason_to_move() {
    for seed in seeds() {
        for (loss_percent, moves) in [(0, 0), (1, 0), (30, 1)] {
            let mut link = with_transit(seed, 40);
            link.window = pick(seed, 0, &[1, 80]);
            link.run(3);
            (link.window, link.hops[1].loss_percent) = (1, loss_percent);
            for _ in 0..300 {
                link.send_mtu_probe();
                link.run_millis(pick(seed, 1, &[20, 60]));
            }
            assert_eq!(link.selector.report().moves, moves, "{loss_percent} % loss");
            assert_eq!(fault_name(&link).is_some(), moves > 0);
        }
    }
}

#[test]
fn a_fault_of_the_other_direction_is_left_to_the_other_gateway() {
    let mut link = with_transit(1, 40);
    (link.window, link.hops[1].return_delay) = (1, 300_000);
    link.run(60);
    assert_eq!(link.selector.report().moves, 0);
}

#[test]
fn a_much_longer_path_is_used_only_if_it_is_preferred() {
    for (is_preferred, expected) in [(false, 1), (true, 0)] {
        let paths: [(_, &[usize]); 2] = [(udp(0), &[0]), (transit(), &[1])];
        let mut link = SimulatedLink::new(1, &[hop(20, 150), hop(20, 40)], &paths);
        if is_preferred {
            link.prefer_first();
        }
        link.run(100);
        assert_eq!((link.current(), link.selector.report().moves), (expected, expected as u64));
        link.hops[0].loss_percent = 30;
        link.run(30);
        assert_eq!(link.current(), 1);
    }
}

#[test]
fn traffic_returns_at_once_if_the_chosen_path_dies() {
    let mut link = with_transit(1, 40);
    (link.window, link.hops[1].loss_percent) = (1, 30);
    link.run(5);
    assert_eq!(link.current(), 3);
    link.hops[2].loss_percent = 100;
    link.run(1);
    assert_eq!(link.current(), 0);
}

#[test]
fn traffic_does_not_return_to_a_degraded_path_that_is_silent_for_some_seconds() {
    for start in [4, 7, 10, 13] {
        let mut link = with_transit(1, 40);
        link.window = 80;
        for (loss_percent, seconds) in [(0, 5), (30, start), (100, 7), (30, 20)] {
            link.hops[1].loss_percent = loss_percent;
            link.run(seconds);
        }
        assert_eq!(link.selector.report().moves, 1, "silent after {start} s");
    }
}

#[test]
fn an_idle_link_is_tested_after_a_lasting_delay_and_not_after_a_stall() {
    let start = Instant::now();
    let id = LinkPathId { node: NodeId(1), route: udp(0) };
    let at = |millis| start + Duration::from_millis(millis);
    let mut selector = PathSelector::new(start);
    for (seq, delay) in (1u32..).zip([0, 0, 900, 0, 0, 200, 200]) {
        let sent = u64::from(seq) * 5000;
        let meter = selector.meter(id);
        let now = at(sent + delay + 1);
        meter.on_probe(at(sent), seq.into(), SentCounts::default());
        meter.on_reply(now, seq.into(), ArrivalReport::new(seq, sent + delay));
        let path = LinkPathCandidate { id, is_preferred: false, is_usable: true };
        assert_eq!(selector.poll(now, vec![path]).watched.contains(&id), seq == 7, "probe {seq}");
    }
}

#[test]
fn a_pause_ends_a_search_and_only_delays_the_move() {
    let mut link = with_transit(1, 40);
    link.window = 1;
    link.run(5);
    link.hops[1] = hop(100, 240);
    link.run(1);
    link.selector.pause_searches(true);
    link.run(10);
    assert_eq!((link.current(), link.padding_share()), (0, 0));
    link.selector.pause_searches(false);
    link.run(5);
    assert_eq!(link.current(), 3);
}

#[test]
fn a_queue_is_reported_while_it_lasts_and_random_loss_is_none() {
    for seed in seeds() {
        let line = SimulatedHop { buffer: 1_000_000, ..hop(20, 40) };
        let mut link = SimulatedLink::new(seed, &[line], &[(udp(0), &[0])]);
        for (window, loss, seconds, is_full) in
            [(1, 0, 5, false), (300, 0, 5, false), (300, 0, 10, true), (20, 5, 15, false)]
        {
            link.window = window;
            link.hops[0].loss_percent = loss;
            link.run(seconds);
            let queues = link.selector.report().queues;
            assert_eq!(queues.map(|queue| queue.is_some()), [is_full, false], "{window}");
        }
    }
}
