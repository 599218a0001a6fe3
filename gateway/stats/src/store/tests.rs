use super::*;
use causeway_wire::telemetry::TrafficKey;
use causeway_wire::telemetry::details::PeerRow;
use std::time::Duration;

const START: u64 = 60_000;

fn cluster(id: u32) -> ClusterId {
    ClusterId::new(id).unwrap()
}

fn identity(account: &str) -> SpiffeId {
    format!("spiffe://iad.mesh/ns/shop/sa/{account}").parse().unwrap()
}

fn client_row(service: &str, requests: u64) -> TrafficRow {
    let key = TrafficKey {
        side: ObservedBy::Client,
        service: service.parse().unwrap(),
        caller: None,
        peer_cluster: Some(cluster(1)),
        endpoint: Some(WorkloadId(9)),
    };
    TrafficRow { key, counts: TrafficCounts { requests, ..TrafficCounts::default() } }
}

fn server_row(caller: &str, from: u32, requests: u64) -> TrafficRow {
    let mut row = client_row("pay.shop", requests);
    (row.key.side, row.key.caller) = (ObservedBy::Server, Some(identity(caller)));
    (row.key.peer_cluster, row.key.endpoint) = (Some(cluster(from)), None);
    row
}

fn add(store: &mut TrafficStore, now: u64, account: &str, row: &TrafficRow) {
    store.add(now, Reporter { workload: WorkloadId(9), identity: &identity(account) }, row);
}

fn requests(store: &TrafficStore, seconds: u32, now: u64) -> Vec<u64> {
    store.edges(&store.span(seconds, now)).iter().map(|edge| edge.2.requests).collect()
}

#[test]
fn a_call_that_both_sides_report_counts_once_in_either_order() {
    let client = ("web", client_row("pay.shop", 5));
    let server = ("pay", server_row("web", 1, 6));
    for order in [[&client, &server], [&server, &client]] {
        let mut store = TrafficStore::new(cluster(1), START);
        order.iter().for_each(|(account, row)| add(&mut store, START, account, row));
        add(&mut store, START, "pay", &server_row("zed", 2, 7));
        assert_eq!(requests(&store, 60, START + 2), [5, 7]);
        let endpoints = store.endpoints(&client.1.key.service, &store.span(60, START + 2));
        assert_eq!(endpoints.iter().map(|e| e.1.requests).collect::<Vec<_>>(), [13]);
    }
}

#[test]
fn every_window_gives_the_true_rate() {
    let mut store = TrafficStore::new(cluster(1), START + 7);
    for now in START + 7..START + 4000 {
        if now % 37 == 0 {
            for seconds in [2, 15, 60, 61, 600, 3600].into_iter() {
                let covered = store.span(seconds, now).seconds();
                assert_eq!(requests(&store, seconds, now), [10 * u64::from(covered)], "{now}");
                let is_complete = now > START + 8 + u64::from(seconds);
                assert!(!is_complete || (seconds..seconds + 60).contains(&covered), "{now}");
            }
        }
        add(&mut store, now, "web", &client_row("pay.shop", 10));
    }
}

#[test]
fn history_has_a_point_for_each_interval_and_ends_after_an_hour() {
    let mut store = TrafficStore::new(cluster(1), START);
    let row = client_row("pay.shop", 3);
    [START, START + 130].into_iter().for_each(|now| add(&mut store, now, "web", &row));
    let history = store.history(&row.key.service, &store.span(3600, START + 200));
    assert_eq!(history.values().map(|counts| counts.requests).collect::<Vec<_>>(), [3, 0, 3, 0]);
    store.expire(START + 3800);
    assert_eq!((store.series(), store.bytes(), store.series_by_owner.len()), (0, 0, 0));
}

#[test]
fn failures_keep_their_latest_example_as_plain_text() {
    let mut store = TrafficStore::new(cluster(1), START);
    for (now, example) in [(START, "GET /a"), (START + 2, "GET /\u{1b}[2J")] {
        let mut row = client_row("pay.shop", 1);
        row.counts.failed_requests = 99;
        row.counts.add_failure("http-500", 1, "");
        row.counts.failures[0].example = example.into();
        add(&mut store, now, "web", &row);
    }
    let counts = store.edges(&store.span(60, START + 4)).remove(0).2;
    assert_eq!((counts.failed_requests, counts.failures[0].count), (2, 2));
    assert_eq!(counts.failures[0].example, "GET /?[2J");
}

#[test]
fn one_identity_cannot_take_the_room_of_others() {
    let mut store = TrafficStore::new(cluster(1), START);
    for n in 0..2_048 + 5 {
        add(&mut store, START, "noisy", &client_row(&format!("s{n}.shop"), 1));
    }
    add(&mut store, START, "web", &client_row("pay.shop", 1));
    assert_eq!((store.series(), store.dropped_rows()), (2_048 + 1, 5));
    let lacks = |now| store.lacks_series(&store.span(60, now));
    assert_eq!([lacks(START + 60), lacks(START + 62)], [true, false]);
}

#[test]
fn over_the_memory_limit_the_oldest_minutes_go_first() {
    let mut store = TrafficStore::new(cluster(1), START);
    store.limits.bytes /= 100;
    let mut rows: Vec<_> = (0..20).map(|n| client_row(&format!("s{n}.shop"), 1)).collect();
    for counts in rows.iter_mut().map(|row| &mut row.counts) {
        (0..8).for_each(|n| counts.add_failure(&format!("{n:040}"), u64::MAX, ""));
        (0..26).for_each(|n| counts.latency.record(Duration::from_micros(1 << n)));
        (counts.bytes_to_client, counts.bytes_to_server) = (u64::MAX, u64::MAX);
    }
    let end = START + 50 * 60;
    for now in (START..=end).step_by(60) {
        rows.iter().for_each(|row| add(&mut store, now, "web", row));
        rows.iter().take(10).for_each(|row| add(&mut store, now, "api", row));
        assert!(store.bytes() <= store.limits.bytes);
    }
    let minutes = store.span(3600, end).seconds() / 60;
    assert!((30..50).contains(&minutes), "{minutes}");
    assert_eq!(requests(&store, 3600, end)[0], u64::from(minutes) + 1);
}

#[test]
fn waiting_requests_are_added_over_reporters_but_not_over_time() {
    let mut store = TrafficStore::new(cluster(1), START);
    let identity = identity("web");
    let waiting = WaitingRequests { count: 3, overdue: 1, oldest_ms: 7000 };
    let peer = PeerRow { key: client_row("pay.shop", 0).key, waiting, host: String::new() };
    let details = TrafficDetails { peers: vec![peer], ..TrafficDetails::default() };
    for second in 0..6 {
        let reporter = Reporter { workload: WorkloadId(second % 2), identity: &identity };
        store.add_details(START + second, reporter, &details);
    }
    let count = |now| store.edges(&store.span(60, now))[0].2.waiting.count;
    assert_eq!([count(START + 6), count(START + 8)], [6, 0]);
}

#[test]
fn paths_beyond_the_limit_count_as_other() {
    let mut store = TrafficStore::new(cluster(1), START);
    let row = client_row("pay.shop", 1);
    let side = row.key.side;
    let service = row.key.service;
    let by = GroupedBy::Path;
    for number in 0..MAX_GROUPS_PER_SERVICE + 7 {
        let service = service.clone();
        let name = number.to_string();
        let counts = row.counts.clone();
        store.add_group(START, &identity("web"), &GroupRow { side, service, by, name, counts });
    }
    let groups = store.groups(&service, by, &store.span(60, START + 2));
    let (name, counts) = &groups[MAX_GROUPS_PER_SERVICE];
    assert_eq!((name.as_str(), counts.requests), (OTHER_GROUP, 7));
}

#[test]
fn many_paths_do_not_shorten_the_history_of_services() {
    let mut store = TrafficStore::new(cluster(1), START);
    let row = client_row("pay.shop", 1);
    store.limits.bytes = 25_000;
    for now in (START..=START + 1800).step_by(60) {
        add(&mut store, now, "web", &row);
        for number in 0..MAX_GROUPS_PER_SERVICE {
            let TrafficRow { key, counts } = row.clone();
            let by = GroupedBy::Path;
            let name = format!("/{number}");
            let group = GroupRow { side: key.side, service: key.service, by, name, counts };
            store.add_group(now, &identity("web"), &group);
        }
    }
    assert_eq!(store.span(3600, START + 1800).seconds(), 1800);
    assert!(store.group_span(3600, START + 1800).seconds() < 900);
}

#[test]
fn ten_thousand_services_with_three_callers_each_have_room_and_their_own_history() {
    let mut store = TrafficStore::new(cluster(1), START);
    store.set_cluster_size(10_000);
    let rows: Vec<_> = (0..10_000).map(|n| client_row(&format!("s{n}.shop"), n + 1)).collect();
    add(&mut store, START, "mid", &client_row("first.a", 1));
    for caller in ["api", "mid", "web"] {
        rows.iter().for_each(|row| add(&mut store, START, caller, row));
    }
    let span = store.span(60, START + 2);
    let mut sums = Vec::new();
    let mut after = None;
    while let Some(last) = store.sum_edges(&span, after.as_ref(), 700, |_| true, &mut sums) {
        after = Some(last);
    }
    assert_eq!((sums.len(), store.dropped_rows()), (30_001, 0));
    for row in &rows {
        let history = store.history(&row.key.service, &span);
        assert_eq!(history[&START].requests, 3 * row.counts.requests);
    }
}

#[test]
fn transfers_are_kept_by_caller_and_server_for_an_hour() {
    use causeway_model::Locality;
    use causeway_wire::telemetry::details::TransferRow;

    let in_zone = |zone: &str| Locality { region: "east".into(), zone: zone.into() };
    let identity = "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap();
    let reporter = Reporter { workload: WorkloadId(1), identity: &identity };
    let peers = [(ObservedBy::Client, "1"), (ObservedBy::Client, "2"), (ObservedBy::Server, "2")];
    let rows = peers.map(|(side, zone)| TransferRow {
        side,
        peer_namespace: "bank".parse().ok(),
        peer_locality: in_zone(zone),
        sent: 1,
        received: 10,
    });
    let transfers = Some(TransferReport { locality: in_zone("1"), rows: rows.into() });
    let details = TrafficDetails { transfers, ..TrafficDetails::default() };
    let mut store = TrafficStore::new(ClusterId::new(1).unwrap(), 0);
    store.add_details(10, reporter, &details);
    store.add_details(100, reporter, &details);
    let sums = store.transfers(&store.span(3600, 110)).into_iter().map(|(key, counts)| {
        let caller = key.caller.namespace.unwrap();
        format!("{caller} {} {}", key.caller.locality, counts.bytes_to_server)
    });
    assert_eq!(sums.collect::<Vec<_>>(), ["bank east/2 20", "shop east/1 2"]);
    store.expire(4000);
    assert!(store.transfers.is_empty() && store.transfers_by_owner.is_empty());

    // A transfer that finds no room does not make the counts of calls incomplete.
    store.limits.per_identity = 1;
    store.add_details(4000, reporter, &details);
    let span = store.span(60, 4010);
    assert!(store.lacks_transfers(&span));
    assert!(!store.lacks_series(&span));
}
