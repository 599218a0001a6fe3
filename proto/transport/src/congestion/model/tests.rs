//! Runs the model against a simulated bottleneck, in virtual time.

mod bottleneck;
mod many_senders;
mod senders;

use super::CongestionModel;
use bottleneck::{Bottleneck, MS, RTT};
use senders::{SimulatedBbr, SimulatedCubic};
use std::time::{Duration, Instant};

#[test]
fn random_loss_does_not_reduce_the_goodput() {
    for loss in [0.0, 0.001, 0.01, 0.03] {
        let mut link = Bottleneck::new(RTT * 2 / 5, loss);
        link.run(RTT * 20);
        let usage = link.run(30_000 * MS);
        assert!(usage.goodput >= 95, "{loss}: {usage:?}");
    }
}

#[test]
fn a_long_path_stays_full_although_each_probe_overflows_its_queue() {
    let mut link = Bottleneck::new(33 * MS, 0.0);
    link.rtt = 200 * MS;
    link.run(5_000 * MS);
    let usage = link.run(30_000 * MS);
    assert!(usage.goodput >= 97 && usage.lost <= 2, "{usage:?}");
}

#[test]
fn a_large_window_recovers_within_seconds_from_a_burst_of_loss() {
    let mut link = Bottleneck::new(33 * MS, 0.0);
    link.rtt = 200 * MS;
    link.run(5_000 * MS);
    for _ in 0..2 {
        link.model.on_loss(link.now, link.now, link.model.window() / 2);
        link.run(400 * MS);
    }
    link.run(3_000 * MS);
    let usage = link.run(2_000 * MS);
    assert!(usage.goodput >= 95, "{usage:?}");
}

#[test]
fn large_packets_get_no_more_window_than_their_path_needs() {
    let window = |(mtu, rtt)| {
        let now = std::time::Instant::now();
        let mut model = super::CongestionModel::new(now, mtu);
        model.seed(50_000_000);
        model.on_ack(now + rtt, now, 0, true);
        model.window()
    };
    let paths = [(8900, MS / 10), (31_000, MS / 10), (31_000, 5 * MS)];
    assert_eq!(paths.map(window), [50_000_000, 2 << 20, 10_000_000]);
}

#[test]
fn the_link_is_full_after_five_round_trips() {
    let mut link = Bottleneck::new(RTT, 0.0);
    link.run(RTT * 5);
    let usage = link.run(RTT * 5);
    assert!(usage.goodput >= 90, "{usage:?}");
}

#[test]
fn a_deep_buffer_is_not_filled_even_after_minutes() {
    let mut link = Bottleneck::new(RTT * 10, 0.0);
    link.run(120_000 * MS);
    let usage = link.run(20_000 * MS);
    assert!(usage.goodput >= 95 && usage.queue <= RTT / 5, "{usage:?}");
}

#[test]
fn a_shallow_buffer_causes_little_loss() {
    let mut link = Bottleneck::new(2 * MS, 0.0);
    link.run(RTT * 30);
    let usage = link.run(30_000 * MS);
    // quinn paces at 1.25 times the window's rate, so only 80 % of the link is free of loss
    assert!(usage.goodput >= 70 && usage.lost <= 1, "{usage:?}");
}

#[test]
fn the_window_follows_changes_of_the_path() {
    let mut link = Bottleneck::new(RTT / 2, 0.0);
    link.run(3_000 * MS);
    for (packet_time, rtt, settle) in [(MS, RTT, 4), (MS / 10, RTT, 4), (MS / 10, RTT * 3, 16)] {
        (link.packet_time, link.rtt) = (packet_time, rtt);
        link.run(settle * 1_000 * MS);
        let usage = link.run(5_000 * MS);
        assert!(usage.goodput >= 90 && usage.lost <= 2, "{packet_time:?}, {rtt:?}: {usage:?}");
    }
}

#[test]
fn a_sender_without_data_keeps_its_window() {
    let mut link = Bottleneck::new(RTT, 0.0);
    link.run(3_000 * MS);
    for _ in 0..500 {
        link.now += RTT;
        link.model.on_ack(link.now, link.now - RTT, 100, false);
        link.model.on_end_acks(link.now, 100);
        assert!(link.model.window() >= 850_000, "{}", link.model.window());
    }
}

#[test]
fn small_messages_and_their_loss_do_not_end_the_startup() {
    let mut link = Bottleneck::new(RTT, 0.0);
    for round in 0..20 {
        link.now += RTT;
        link.model.on_ack(link.now, link.now - RTT, 100, false);
        link.model.on_end_acks(link.now, 100);
        if round == 10 {
            link.model.on_loss(link.now, link.now - RTT, 50_000);
        }
    }
    link.run(RTT * 6);
    let usage = link.run(RTT * 5);
    assert!(usage.goodput >= 90, "{usage:?}");
}

#[test]
fn a_later_sender_gets_a_share_with_little_loss_and_then_the_whole_link() {
    for (other, share) in [("BBR", 10..=65), ("cubic", 35..=90), ("three of its kind", 12..=40)] {
        let mut link = Bottleneck::new(33 * MS, 0.0);
        match other {
            "BBR" => link.share_with(SimulatedBbr::new(link.now, RTT, 800.0), 2_000 * MS),
            "cubic" => link.share_with(SimulatedCubic::new(link.now, 800.0), 2_000 * MS),
            _ => (0..3).for_each(|_| link.share_with(link.model.clone(), 700 * MS)),
        }
        let shared = link.run(30_000 * MS);
        assert!(share.contains(&shared.goodput) && shared.lost <= 4, "{other}: {shared:?}");
        link.stop_others();
        link.run(5_000 * MS);
        let alone = link.run(5_000 * MS);
        assert!(alone.goodput >= 95, "after {other}: {alone:?}");
    }
}

#[test]
fn the_rate_recovers_within_two_seconds_of_moving_from_a_throttled_to_a_longer_path() {
    let mut link = Bottleneck::new(60 * MS, 0.0);
    for (packet_time, rtt) in [(MS / 10, 40), (MS * 2, 40), (MS / 10, 64)] {
        (link.packet_time, link.rtt) = (packet_time, rtt * MS);
        link.run(2_000 * MS);
    }
    let usage = link.run(1_000 * MS);
    assert!(usage.goodput >= 80, "{usage:?}");
}

#[test]
fn a_collapsed_window_reopens_while_a_past_stall_inflates_the_rtt() {
    let mut link = Bottleneck::new(RTT, 0.5);
    link.run(10_000 * MS);
    let long_queue = [(3_000, 4_000, false), (4_000, 80, true), (150, 80, false)];
    let stall = [(80, 30_000, true), (25_000, 30_000, true), (20_000, 80, true), (150, 80, false)];
    for (smoothed, latest, is_open) in long_queue.into_iter().chain(stall) {
        link.now += 100 * MS;
        link.model.smoothed_rtt = smoothed * MS;
        link.model.on_ack(link.now, link.now - latest * MS, 100, false);
        assert_eq!(link.model.window() > 10 * link.model.mtu(), is_open, "{smoothed}, {latest}");
        link.model.ceiling = 0;
    }
}

#[test]
fn a_collapsed_window_reopens_when_a_long_rtt_halves() {
    let mut link = Bottleneck::new(RTT, 0.5);
    link.run(10_000 * MS);
    link.model.smoothed_rtt = 300 * MS;
    for (latest, is_open) in [(200, false), (110, true), (200, true)] {
        link.model.on_ack(link.now, link.now - latest * MS, 100, false);
        assert_eq!(link.model.window() > 10 * link.model.mtu(), is_open, "{latest}");
    }
}

#[test]
fn a_stall_does_not_delay_the_next_paced_packet() {
    let start = Instant::now();
    let mut model = CongestionModel::new(start, 1200);
    model.on_ack(start + Duration::from_secs(30), start, 1200, false);
    assert!(model.pacing_delay(1200) < Duration::from_millis(50));
}

#[test]
fn loss_still_reduces_the_window_after_a_stall() {
    let mut now = Instant::now();
    let mut model = CongestionModel::new(now, 1200);
    model.smoothed_rtt = Duration::from_secs(2);
    for _ in 0..20 {
        let sent = now;
        now += RTT;
        model.on_ack(now, sent, 1200, false);
        model.on_end_acks(now, model.window());
        model.on_loss(now, sent, model.window());
    }
    assert!(model.has_stalled() && model.needs_pacing());
    assert_eq!(model.window(), 12 * 1200);
}
