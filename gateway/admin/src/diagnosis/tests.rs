//! Tests of the rules' thresholds and of the ranking.

use super::service_traffic::ServiceTraffic;
use super::{FirstNoticed, failures, hangs, latency, overload, ranking};
use crate::health_checks::Reason;
use crate::health_checks::findings::{cause, location};
use causeway_api::LocationKind;
use causeway_api::diagnosis::DiagnosedCause;
use causeway_api::stats::{
    EdgeStats, EndpointTraffic, FailureInfo, ServiceStats, TrafficPoint, TrafficSummary,
};

const NOW: u64 = 6000;

fn failing(requests: u64, count: u64, reason: &str) -> TrafficSummary {
    let (party, example) = Default::default();
    let failures = vec![FailureInfo { reason: reason.into(), party, count, example }];
    TrafficSummary { requests, failed_requests: count, failures, ..TrafficSummary::default() }
}

fn taking(requests: u64, median: f64) -> TrafficSummary {
    TrafficSummary { requests, p50_ms: Some(median), max_ms: Some(median), ..Default::default() }
}

fn edge(caller: &str, traffic: TrafficSummary) -> EdgeStats {
    EdgeStats {
        caller: String::new(),
        caller_name: caller.into(),
        caller_cluster: "iad".into(),
        caller_services: Vec::new(),
        service: "pay.shop".into(),
        cluster: Some("phx".into()),
        observed_by: "client".into(),
        traffic,
    }
}

fn point(at: u64, success: f64, median: f64) -> TrafficPoint {
    let success_ratio = Some(success);
    let p50_ms = Some(median);
    TrafficPoint { at, per_second: 1.0, success_ratio, p50_ms, p99_ms: p50_ms, slow_requests: 0 }
}

/// What the rules are given, besides the total.
#[derive(Default)]
struct TrafficCase {
    callers: Vec<EdgeStats>,
    endpoints: Vec<TrafficSummary>,
    minutes: Vec<TrafficPoint>,
    recent: Vec<TrafficPoint>,
}

impl TrafficCase {
    fn causes(&self, traffic: TrafficSummary) -> Vec<DiagnosedCause> {
        let service = "pay.shop".into();
        let cluster = Some("phx".into());
        let stats = ServiceStats {
            service,
            cluster,
            healthy_endpoints: 2,
            endpoints: 2,
            unreachable: false,
            traffic,
        };
        let endpoints = self.endpoints.iter().enumerate().map(|(id, traffic)| EndpointTraffic {
            id: id.to_string(),
            cluster: "phx".into(),
            host: None,
            zone: None,
            traffic: traffic.clone(),
        });
        let service = ServiceTraffic {
            stats: &stats,
            cluster: "phx",
            callers: self.callers.iter().collect(),
            endpoints: endpoints.collect(),
            latest_endpoints: Vec::new(),
            tried_endpoints: Vec::new(),
            minutes: self.minutes.clone(),
            recent: self.recent.clone(),
            now: NOW,
        };
        failures::causes(&service)
            .into_iter()
            .chain(latency::causes(&service))
            .chain(overload::shedding(&service))
            .collect()
    }

    fn named(&self, traffic: TrafficSummary) -> Vec<String> {
        let causes = self.causes(traffic).into_iter();
        causes.map(|cause| format!("{} {}", cause.reason, cause.location.name)).collect()
    }
}

#[test]
fn rare_failures_count_only_if_one_caller_has_many() {
    let mut case = TrafficCase::default();
    assert!(case.named(failing(2, 2, "http-500")).is_empty());
    assert!(case.named(failing(1000, 9, "http-500")).is_empty());
    assert_eq!(case.named(failing(1000, 10, "http-500")), ["failing-service pay.shop"]);
    case.callers =
        vec![edge("job.shop", failing(5, 5, "denied")), edge("web.shop", taking(995, 1.0))];
    let causes = case.causes(failing(1000, 5, "denied"));
    assert_eq!((&*causes[0].reason, causes[0].severity.as_str()), ("denied-by-policy", "warning"));
    assert_eq!(causes[0].affected, ["job.shop in iad"]);
}

#[test]
fn shedding_is_a_warning_that_names_its_callers() {
    let shed = |requests, shed_requests| TrafficSummary { shed_requests, ..taking(requests, 1.0) };
    let callers = vec![edge("job.shop", shed(301, 301)), edge("web.shop", shed(100, 0))];
    let case = TrafficCase { callers, ..TrafficCase::default() };
    assert!(case.named(shed(2, 2)).is_empty());
    assert!(case.named(shed(1000, 9)).is_empty());
    let causes = case.causes(shed(401, 301));
    assert_eq!((&*causes[0].reason, causes[0].severity.as_str()), ("shedding-service", "warning"));
    assert_eq!(causes[0].affected, ["job.shop in iad"]);
}

#[test]
fn an_endpoint_is_named_only_if_another_does_better() {
    let named = |other| {
        let endpoints = vec![failing(100, 10, "http-500"), other];
        TrafficCase { endpoints, ..TrafficCase::default() }.named(failing(200, 10, "http-500"))
    };
    assert_eq!(named(taking(100, 1.0)), ["failing-endpoint 0", "failing-service pay.shop"]);
    assert_eq!(named(failing(100, 6, "http-500")), ["failing-service pay.shop"]);
    assert_eq!(named(taking(9, 1.0)), ["failing-service pay.shop"]);
}

#[test]
fn an_endpoint_that_has_answered_since_its_timeout_is_not_hung() {
    let is_hung = |seconds_ago: u32, call: &TrafficSummary| {
        let read_last = |seconds: u32| {
            let traffic = match seconds {
                30.. => failing(100, 1, "no-response"),
                _ if seconds >= seconds_ago => call.clone(),
                _ => TrafficSummary::default(),
            };
            let cluster = "phx".into();
            vec![EndpointTraffic { id: "0".into(), cluster, host: None, zone: None, traffic }]
        };
        let mut tried = read_last(50);
        hangs::remove_recovered(&mut tried, read_last);
        !tried.is_empty()
    };
    assert!(!is_hung(20, &taking(1, 1.0)));
    assert!(!is_hung(2, &failing(1, 1, "http-503")));
    assert!(is_hung(20, &failing(1, 1, "cancelled")));
    assert!(is_hung(40, &taking(1, 1.0)));
}

#[test]
fn slowness_is_relative_to_other_endpoints_and_to_the_past() {
    let mut case = TrafficCase::default();
    assert_eq!(case.named(taking(10, 900.0)), ["slow-service pay.shop"]);
    case.minutes = vec![point(NOW - 600, 1.0, 800.0)];
    assert!(case.named(taking(10, 900.0)).is_empty());
    case.endpoints = vec![taking(100, 2.0), taking(3, 40.0)];
    assert!(case.named(taking(103, 2.0)).is_empty());
    case.endpoints[1] = taking(3, 300.0);
    assert_eq!(case.named(taking(103, 2.0)), ["slow-endpoint 1"]);
    case.endpoints[1] = TrafficSummary { slow_requests: 2, ..taking(20, 2.0) };
    assert_eq!(case.named(taking(120, 2.0)), ["slow-endpoint 1"]);
    case.endpoints[1].requests = 100;
    assert!(case.named(taking(200, 2.0)).is_empty());
}

#[test]
fn a_cause_starts_with_the_latest_run_of_failures() {
    let minute = |ago: u64| point(NOW - 60 * ago, if ago == 4 { 1.0 } else { 0.9 }, 1.0);
    let seconds = |since: u64| (1..=since / 2).rev().map(|ago| point(NOW - 2 * ago, 0.9, 1.0));
    let mut case =
        TrafficCase { minutes: (0..9).rev().map(minute).collect(), ..Default::default() };
    for (failing_for, since) in [(20, NOW - 20), (60, NOW - 180)] {
        case.recent = seconds(failing_for).collect();
        assert_eq!(case.causes(failing(10, 5, "http-500"))[0].since, Some(since));
    }
}

#[test]
fn a_start_is_kept_until_the_cause_clears() {
    let mut noticed = FirstNoticed::default();
    let since = |noticed: &mut FirstNoticed, now| {
        let mut causes =
            [cause(Reason::LinkPaused, location(LocationKind::Link, "phx", "iad"), "", "")];
        noticed.apply(&mut causes, now);
        causes[0].since.unwrap()
    };
    assert_eq!([since(&mut noticed, 100), since(&mut noticed, 130)], [100, 100]);
    noticed.apply(&mut [], 131);
    assert_eq!([since(&mut noticed, 132), since(&mut noticed, 900)], [132, 900]);
}

#[test]
fn a_blocked_link_replaces_the_failures_that_it_causes() {
    let rank = |failure| {
        let traffic = failing(10, 10, failure);
        let mut causes = TrafficCase::default().causes(traffic.clone());
        for peer in ["fra", "phx"] {
            causes.push(cause(
                Reason::LinkPaused,
                location(LocationKind::Link, peer, "iad"),
                "",
                "",
            ));
        }
        let ranked = ranking::rank(causes, &[edge("web.shop", traffic)]).into_iter();
        let describe =
            |cause: DiagnosedCause| format!("{} {}", cause.location.name, cause.affected.len());
        ranked.map(describe).collect::<Vec<_>>()
    };
    assert_eq!(rank("unknown-service"), ["phx 1", "fra 0"]);
    assert_eq!(rank("no-response"), ["phx 0", "fra 0"], "calls that were open at the time");
}

#[test]
fn a_throttled_link_replaces_its_own_loss_and_delay() {
    let causes = [
        (Reason::PacketLoss, "phx"),
        (Reason::SlowPath, "phx"),
        (Reason::MtuTooSmall, "phx"),
        (Reason::ThrottledPath, "phx"),
        (Reason::PacketLoss, "fra"),
    ];
    let causes = causes
        .map(|(reason, peer)| cause(reason, location(LocationKind::Link, peer, "iad"), "", ""));
    let ranked = ranking::rank(causes.into(), &[]).into_iter();
    let named: Vec<_> =
        ranked.map(|cause| format!("{} {}", cause.reason, cause.location.name)).collect();
    assert_eq!(named, ["packet-loss fra", "throttled-path phx"]);
}

#[test]
fn the_count_of_slow_requests_is_that_of_the_stated_limit() {
    let traffic =
        TrafficSummary { slow_requests: 3, requests_over_500ms: 33, ..taking(100, 200.0) };
    let detail = TrafficCase::default().causes(traffic).remove(0).detail;
    assert!(detail.starts_with("33 of 100 requests"), "{detail}");
}

#[test]
fn a_busy_host_is_one_finding() {
    let on = |reason, kind, name, host: &str| {
        let mut at = location(kind, name, "iad");
        at.host = Some(host.to_owned());
        cause(reason, at, "", "")
    };
    let causes = vec![
        on(Reason::SlowService, LocationKind::Service, "pay.shop", "vm-1"),
        on(Reason::SlowService, LocationKind::Service, "job.shop", "vm-2"),
        on(Reason::CpuStarvation, LocationKind::Sidecar, "0a", "vm-1"),
        on(Reason::CpuStarvation, LocationKind::Sidecar, "0b", "vm-1"),
    ];
    let [host, other] = ranking::rank(causes, &[]).try_into().unwrap();
    assert_eq!(host.summary, "the sidecar on vm-1 in iad does not get enough CPU time");
    assert_eq!((host.symptoms.len(), &*other.location.name), (2, "job.shop"));
}

#[test]
fn a_service_that_passes_on_the_failures_of_another_is_a_symptom() {
    let findings = |own_failures| {
        let mut out = edge("web.shop", failing(100, 10, "http-500"));
        out.caller_services = vec!["web.shop".into()];
        let mut into = edge("lb.shop", failing(100, own_failures, "http-502"));
        (into.service, into.cluster) = ("web.shop".into(), Some("iad".into()));
        let case = TrafficCase { callers: vec![out.clone()], ..TrafficCase::default() };
        let mut causes = case.causes(out.traffic.clone());
        causes.push(cause(
            Reason::FailingService,
            location(LocationKind::Service, "web.shop", "iad"),
            "",
            "",
        ));
        let ranked = ranking::rank(causes, &[out, into]).into_iter();
        ranked.map(|cause| cause.location.name).collect::<Vec<_>>()
    };
    assert_eq!(findings(12), ["pay.shop"]);
    assert_eq!(findings(90), ["pay.shop", "web.shop"]);
}

#[test]
fn udp_is_not_blocked_on_a_link_that_passes_small_packets() {
    let causes = [Reason::UdpBlocked, Reason::MtuTooSmall];
    let causes =
        causes.map(|reason| cause(reason, location(LocationKind::Link, "phx", "iad"), "", ""));
    let ranked: Vec<_> =
        ranking::rank(causes.into(), &[]).into_iter().map(|cause| cause.reason).collect();
    assert_eq!(ranked, ["mtu-too-small"]);
}

#[test]
fn a_blocked_link_explains_thousands_of_services_and_counts_what_it_does_not_list() {
    let failing = (0..3000).map(|n| DiagnosedCause {
        affected: vec![format!("web-{}.shop in iad", n % 700)],
        ..cause(
            Reason::UnreachableService,
            location(LocationKind::Service, format!("s{n}.a"), "phx"),
            "",
            "",
        )
    });
    let link = cause(Reason::LinkPaused, location(LocationKind::Link, "phx", "iad"), "", "");
    let ranked = ranking::rank(failing.chain([link]).collect(), &[]);
    assert_eq!((ranked.len(), ranked[0].symptoms.len(), ranked[0].omitted_symptoms), (1, 50, 2950));
    assert_eq!((ranked[0].affected.len(), ranked[0].omitted_affected), (50, 650));
}

#[test]
fn thousands_of_services_that_depend_on_a_failing_one_are_its_symptoms() {
    let name = |n: usize| format!("s{n}.shop");
    let at = |n| location(LocationKind::Service, name(n), "iad");
    let mut causes: Vec<_> =
        (0..3000).map(|n| cause(Reason::FailingService, at(n), "", "")).collect();
    let calls = (1..3000).map(|n| {
        causes[n / 2].affected.push(format!("{} in iad", name(n)));
        EdgeStats {
            caller: name(n),
            caller_services: vec![name(n)],
            service: name(n / 2),
            cluster: Some("iad".into()),
            ..edge(&name(n), failing(10, 10, "http-500"))
        }
    });
    let calls: Vec<_> = calls.collect();
    let ranked = ranking::rank(causes, &calls);
    assert_eq!((ranked.len(), &ranked[0].location, ranked[0].omitted_symptoms), (1, &at(0), 2949));
}
