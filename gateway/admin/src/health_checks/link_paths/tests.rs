use super::*;
use causeway_api::{CheckState, LinkState};
use causeway_gateway_state::link_health::LinkDialFault;
use causeway_model::NodeId;
use causeway_transport::{TlsRefusal, TlsRefusalCause};

fn link(observed: &LinkObservation<'_>, own: ClusterId) -> CheckResult {
    super::link(observed, own).1
}

pub(in crate::health_checks) fn path(node: u64, ports_alive: usize) -> PathStatus {
    let srtt_us = (ports_alive > 0).then_some(80_250);
    PathStatus {
        cluster: None,
        node: NodeId(node),
        addr: "192.0.2.1:7443".parse().unwrap(),
        over_tcp: false,
        is_return_path: false,
        drops_large_packets: false,
        ports_alive,
        ports_draining: 0,
        ports: 2,
        srtt_us,
    }
}

fn own() -> ClusterId {
    ClusterId::new(1).unwrap()
}

fn gateway(cluster: u32, node: u64) -> GatewayId {
    GatewayId { cluster: ClusterId::new(cluster).unwrap(), node: NodeId(node) }
}

/// Checks a healthy link after applying `change` to it.
fn check_link(alive: [usize; 2], change: impl FnOnce(&mut LinkObservation<'_>)) -> CheckResult {
    check_with_pairs(alive, &[], change)
}

fn check_with_pairs(
    alive: [usize; 2],
    pairs: &[PairConnectivity],
    change: impl FnOnce(&mut LinkObservation<'_>),
) -> CheckResult {
    let cluster: ClusterName = "phx".parse().unwrap();
    let paths = [path(1, alive[0]), path(2, alive[1])];
    let paths = paths.each_ref();
    let mut observed = LinkObservation {
        cluster: &cluster,
        federation: None,
        is_restored: false,
        state: LinkState::Up,
        stale_for: None,
        policy: StalePolicy::ServeLast,
        services: 3,
        paused: (false, false),
        paths: &paths,
        sessions: 2,
        is_load_balanced: false,
        is_degraded: false,
        is_tcp_optional: false,
        pairs,
        via: &[],
        heard: &[],
        lossy: &[],
        sibling_reaches: false,
        sibling_connected: false,
        dial_failure: None,
    };
    change(&mut observed);
    link(&observed, own())
}

#[test]
fn the_result_depends_on_state_paths_and_sessions() {
    let state = |alive, state: LinkState, sessions| {
        check_link(alive, |observed| (observed.state, observed.sessions) = (state, sessions))
            .state
            .to_string()
    };
    assert_eq!(state([2, 2], LinkState::Up, 2), "ok");
    assert_eq!(state([2, 1], LinkState::Up, 2), "warning");
    assert_eq!(state([2, 0], LinkState::Up, 1), "warning");
    assert_eq!(state([2, 2], LinkState::Up, 0), "warning");
    assert_eq!(state([2, 2], LinkState::Stale, 1), "warning");
    assert_eq!(state([0, 0], LinkState::Up, 0), "failed");
    assert_eq!(state([0, 0], LinkState::Down, 0), "failed");
    let half = check_link([0, 0], |_| {});
    assert!(
        half.state == CheckState::Failed
            && half.cause.unwrap().contains("or one direction is lost")
    );
}

#[test]
fn a_stale_link_reports_the_effect_on_its_services() {
    let seen = |seconds, policy| {
        let check = check_link([2, 2], |seen| {
            (seen.state, seen.sessions) = (LinkState::Stale, 0);
            (seen.stale_for, seen.policy) = (Some(Duration::from_secs(seconds)), policy);
        });
        assert_eq!(check.state, CheckState::Warning);
        check.seen
    };
    let starts = |seen: String, words: &str| assert!(seen.starts_with(words), "{seen}");
    starts(
        seen(300, StalePolicy::ServeLast),
        "stale, unresponsive for 5 minutes: its 3 services are used only if no other cluster \
         offers them, 0 control connections; ",
    );
    let eject = StalePolicy::EjectAfter { seconds: 30 };
    starts(
        seen(12, eject),
        "stale, unresponsive for 12 s: its 3 services are used only if no other cluster offers \
         them, and will be ejected in 18 s, 0",
    );
    starts(
        seen(45, eject),
        "stale, unresponsive for 45 s: its 3 services have not been used for 15 s (eject after \
         30 s), 0 control",
    );
    starts(
        seen(4, StalePolicy::Fence),
        "stale, unresponsive for 4 s: its 3 services have not been used since (fence), 0",
    );
}

#[test]
fn a_draining_peer_gateway_is_ok() {
    let check_for = |other| {
        let paths: &'static [PathStatus] = vec![path(1, 2), other].leak();
        let paths: &'static [&PathStatus] = paths.iter().collect::<Vec<_>>().leak();
        check_link([2, 2], |observed| observed.paths = paths)
    };
    let check = check_for(PathStatus { ports_draining: 2, ..path(2, 0) });
    assert!(
        check.state == CheckState::Ok && check.seen.contains("reports that it is draining"),
        "{check:?}"
    );
    assert_eq!(
        check_for(PathStatus { ports_draining: 1, ..path(2, 0) }).state,
        CheckState::Warning
    );
    assert!(check_for(path(2, 0)).cause.unwrap().contains("does not respond"));
}

#[test]
fn a_paused_link_reports_which_side_paused_it() {
    for (paused, cause, fix) in [
        ((true, false), "paused here", "run `causeway link resume phx`"),
        ((false, true), "paused by phx", "ask the operator of phx"),
        ((true, true), "paused here and by phx", "`causeway link resume phx` here, and"),
    ] {
        let check = check_link([2, 2], |observed| {
            (observed.state, observed.paused) = (LinkState::Paused, paused)
        });
        assert_eq!(check.state, CheckState::Warning);
        assert!(check.cause.as_ref().unwrap().contains(cause), "{check:?}");
        assert!(check.fix.as_ref().unwrap().starts_with(fix), "{check:?}");
    }
}

#[test]
fn a_transit_link_is_ok_while_it_is_up() {
    let via: &'static [String] = vec!["lhr".to_owned()].leak();
    let check = check_link([0, 0], |observed| observed.via = via);
    assert_eq!(check.state, CheckState::Ok);
    assert!(
        check.seen.starts_with("up via lhr, none of its gateways responds directly, 2 control"),
        "{check:?}"
    );
    let check = check_link([0, 0], |observed| {
        (observed.via, observed.state, observed.sessions) = (via, LinkState::Down, 0)
    });
    assert_eq!(check.state, CheckState::Failed);
}

#[test]
fn one_way_loss_names_its_direction() {
    let ours = gateway(1, 7);
    let theirs = gateway(2, 1);
    let lost = PairConnectivity::OneWay { from: theirs, to: ours };
    let all = [lost];
    let check = check_with_pairs([0, 0], &all, |_| {});
    assert_eq!(check.state, CheckState::Failed);
    assert!(
        check.cause.as_ref().unwrap().starts_with(
            "one-way loss: packets from gateway 0000000000000001 (phx) do not reach gateway \
             0000000000000007 (here), but the reverse direction works: "
        ),
        "{check:?}"
    );
    assert!(check.fix.unwrap().starts_with(
        "allow UDP from gateway 0000000000000001 (phx) to gateway 0000000000000007 (here)"
    ));
    let some = [PairConnectivity::OneWay { from: ours, to: theirs }, PairConnectivity::Up];
    let check = check_with_pairs([2, 0], &some, |_| {});
    assert!(
        check.state == CheckState::Warning
            && check
                .cause
                .unwrap()
                .contains("packets from gateway 0000000000000007 (here) do not reach")
    );
    let reported = check_link([0, 0], |observed| observed.state = LinkState::OneWay);
    assert!(
        reported.state == CheckState::Failed
            && reported.cause.unwrap().starts_with("one-way loss: other gateways")
    );
    let none = [PairConnectivity::Up, PairConnectivity::Silent];
    assert_eq!(check_with_pairs([2, 2], &none, |_| {}).state, CheckState::Ok);
}

#[test]
fn a_fault_is_a_warning_while_a_sibling_carries_the_link() {
    let check = check_link([0, 0], |observed| observed.sibling_reaches = true);
    assert!(check.state == CheckState::Warning && check.fix.unwrap().contains("uplink"));
    let lost = [PairConnectivity::OneWay { from: gateway(2, 1), to: gateway(1, 7) }];
    let check = check_with_pairs([0, 0], &lost, |observed| observed.sibling_reaches = true);
    assert!(check.state == CheckState::Warning && check.cause.unwrap().starts_with("one-way"));
}

#[test]
fn heavy_loss_is_named_whatever_the_last_probes_did() {
    for alive in [[2, 2], [2, 1], [2, 0], [0, 0]] {
        let check = check_link(alive, |seen| seen.lossy = &[(NodeId(1), 25), (NodeId(2), 33)]);
        assert!(check.state == CheckState::Warning && check.cause.unwrap().starts_with("33 % of"));
    }
    let other = check_link([2, 0], |observed| observed.lossy = &[(NodeId(1), 25)]);
    assert!(other.cause.unwrap().contains("does not respond"));
}

#[test]
fn dropped_large_packets_fail_the_link_unless_tcp_takes_over() {
    for (over_tcp, state, result) in
        [(true, LinkState::Up, "warning"), (false, LinkState::Down, "failed")]
    {
        let path = PathStatus { over_tcp, drops_large_packets: true, ..path(1, over_tcp.into()) };
        let paths: &'static [&PathStatus] = vec![&*Box::leak(Box::new(path))].leak();
        let check = check_link([0, 0], |seen| (seen.paths, seen.state) = (paths, state));
        assert!(check.state.as_str() == result && check.fix.unwrap().starts_with("raise the MTU"));
    }
}

#[test]
fn the_last_dial_explains_a_link_only_while_it_is_broken() {
    let error = "the error of the dial";
    for (fault, cause) in [
        (LinkDialFault::from(TlsRefusal::Local(TlsRefusalCause::BadSignature)), "another cluster"),
        (TlsRefusal::ByPeer(TlsRefusalCause::UnknownTrustDomain).into(), "has no link"),
        (TlsRefusal::ByPeer(TlsRefusalCause::BadSignature).into(), "does not trust"),
        (TlsRefusal::ByPeer(TlsRefusalCause::Other).into(), "handshake fails"),
        (TlsRefusal::Local(TlsRefusalCause::CertificateTime).into(), "has expired"),
        (LinkDialFault::Unresolved, "does not resolve"),
        (LinkDialFault::Unknown, "no response"),
    ] {
        let failure = Some(&*Box::leak(Box::new(LinkDialFailure::new(fault, error))));
        let down =
            check_link([0, 0], |seen| (seen.state, seen.dial_failure) = (LinkState::Down, failure));
        assert!(down.seen.ends_with(error) && down.cause.unwrap().contains(cause), "{fault:?}");
        // A peer behind NAT cannot be dialed.
        assert_eq!(check_link([2, 2], |seen| seen.dial_failure = failure).cause, None);
    }
}
