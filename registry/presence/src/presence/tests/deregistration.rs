//! No outdated row lists a sidecar that has deregistered.

use super::*;

#[test]
fn a_former_gateway_does_not_list_a_sidecar_that_has_drained_and_deregistered() {
    let now = Instant::now();
    let mut former = core(A, now);
    let mut current = core(B, now);
    former.handle_peer_up(now, B);
    current.handle_peer_up(now, A);
    let workload = WorkloadId(1);
    former.handle_attach(now, row(1, &["a.b"])).unwrap();
    current.handle_attach(now, row(1, &["a.b"])).unwrap();
    former.handle_detach(now, workload);
    exchange(now, &mut [&mut former, &mut current]);
    assert_eq!(former.local_rows().count(), 1);
    current.handle_health(now + ms(100), workload, &"a.b".parse().unwrap(), Health::Draining);
    exchange(now + ms(100), &mut [&mut former, &mut current]);
    assert!(former.is_alive(workload));
    current.handle_deregister(now + ms(200), workload);
    former.handle_seen(now + ms(200), workload);
    exchange(now + ms(200), &mut [&mut former, &mut current]);
    assert!(!former.is_alive(workload) && !current.is_alive(workload));
}

#[test]
fn a_gateway_that_notices_the_move_after_the_drain_does_not_list_the_sidecar() {
    let now = Instant::now();
    let [mut former, mut current] = [A, B].map(|node| core(node, now));
    former.handle_peer_up(now, B);
    current.handle_peer_up(now, A);
    let workload = WorkloadId(1);
    former.handle_attach(now, row(1, &["a.b"])).unwrap();
    current.handle_attach(now, row(1, &["a.b"])).unwrap();
    exchange(now, &mut [&mut former, &mut current]);
    current.handle_health(now + ms(100), workload, &"a.b".parse().unwrap(), Health::Draining);
    exchange(now + ms(100), &mut [&mut former, &mut current]);
    former.handle_detach(now + ms(200), workload);
    exchange(now + ms(200), &mut [&mut former, &mut current]);
    assert!(former.is_alive(workload));
    current.handle_deregister(now + ms(300), workload);
    exchange(now + ms(300), &mut [&mut former, &mut current]);
    assert!(!former.is_alive(workload) && !current.is_alive(workload));
}

#[test]
fn a_restarted_gateways_row_does_not_list_a_deregistered_sidecar_again() {
    let now = Instant::now();
    let [mut observer, mut home] = [A, B].map(|node| core(node, now));
    observer.handle_peer_up(now, B);
    home.handle_peer_up(now, A);
    let workload = WorkloadId(1);
    home.handle_attach(now, row(1, &["a.b"])).unwrap();
    for incarnation in [1, 2] {
        let config = PresenceConfig::default();
        let mut restarted = PresenceTracker::new(C, Incarnation(incarnation), config, now);
        if incarnation == 1 {
            restarted.handle_attach(now, row(1, &["a.b"])).unwrap();
        }
        for sibling in [&mut observer, &mut home] {
            sibling.handle_peer_up(now, C);
            restarted.handle_peer_up(now, sibling.node());
        }
        exchange(now, &mut [&mut observer, &mut home, &mut restarted]);
    }
    assert!(observer.view.row_from(C, workload).is_some());
    home.handle_health(now + ms(100), workload, &"a.b".parse().unwrap(), Health::Draining);
    exchange(now + ms(100), &mut [&mut observer, &mut home]);
    home.handle_deregister(now + ms(200), workload);
    exchange(now + ms(200), &mut [&mut observer, &mut home]);
    assert!(!observer.view.contains(workload) && !home.view.contains(workload));
}
