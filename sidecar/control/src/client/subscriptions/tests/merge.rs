use super::*;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

fn report(healthy: u32) -> Arc<ServiceView> {
    Arc::new(view("pay.shop", healthy))
}

fn nothing() -> Arc<ServiceView> {
    Arc::new(ServiceView { name: name("pay.shop"), offers: Vec::new() })
}

fn healthy(reports: &ServiceReports) -> Option<u32> {
    reports.merged().unwrap().offers.first().map(|offer| offer.healthy)
}

#[test]
fn a_less_complete_report_does_not_hide_a_better_one() {
    let mut all = ServiceReports::default();
    let now = Instant::now();
    assert!(all.merged().is_none());
    all.insert(A, report(3), now);
    all.insert(B, nothing(), now);
    assert_eq!(healthy(&all), Some(3));
    all.insert(B, report(0), now);
    assert_eq!(healthy(&all), Some(3));
    // Among equally good reports, the latest wins.
    all.insert(B, report(2), now);
    assert_eq!(healthy(&all), Some(2));
    let mut stale = view("pay.shop", 9);
    stale.offers[0].stale_for = Some(4);
    all.insert(A, Arc::new(stale), now);
    assert_eq!(healthy(&all), Some(2));
    // An empty report applies once all gateways agree.
    all.insert(A, nothing(), now);
    all.insert(B, nothing(), now);
    assert_eq!(healthy(&all), None);
}

#[test]
fn each_cluster_has_its_best_offer() {
    let mut all = ServiceReports::default();
    let now = Instant::now();
    let mut both = view("pay.shop", 0);
    both.offers.extend(view("pay.shop", 5).offers);
    both.offers[1].cluster.id = ClusterId::new(8).unwrap();
    all.insert(A, Arc::new(both), now);
    all.insert(B, report(4), now);
    let merged = all.merged().unwrap();
    let of: Vec<(u32, u32)> =
        merged.offers.iter().map(|o| (o.cluster.id.get(), o.healthy)).collect();
    assert_eq!(of, [(7, 4), (8, 5)]);
}

#[test]
fn a_lost_gateways_report_is_replaced_by_a_live_one() {
    let mut all = ServiceReports::default();
    let now = Instant::now();
    all.insert(A, report(3), now);
    all.insert(B, report(2), now);
    all.remove_gateway(A);
    assert_eq!((healthy(&all), all.reports.len()), (Some(2), 1));
    all.remove_gateway(B);
    assert_eq!(healthy(&all), Some(2), "there is nothing better");
    // The only gateway is back, but its state is still incomplete.
    all.insert(B, report(0), now);
    assert_eq!(healthy(&all), Some(2));
    assert!(!all.expire(now + LOST_GATEWAY_GRACE / 2) && all.has_pending_expiry());
    all.insert(B, report(1), now);
    assert_eq!(healthy(&all), Some(1), "a healthy endpoint counts at once");
    all.insert(B, report(0), now);
    assert!(all.expire(now + LOST_GATEWAY_GRACE) && !all.has_pending_expiry());
    assert_eq!((healthy(&all), all.reports.len()), (Some(0), 1));
}

#[test]
fn a_lost_gateways_report_does_not_outlast_a_denial() {
    let mut all = ServiceReports::default();
    let now = Instant::now();
    all.insert(A, report(3), now);
    all.remove_gateway(A);
    let mut denied = view("pay.shop", 0);
    denied.offers[0].listing.is_denied = true;
    all.insert(B, Arc::new(denied), now);
    assert_eq!(healthy(&all), Some(0));
}

#[test]
fn cached_data_is_replaced_by_the_first_report() {
    let mut all = ServiceReports::from_cache(report(3));
    assert_eq!(healthy(&all), Some(3));
    all.remove_gateway(A);
    assert_eq!(healthy(&all), Some(3));
    all.insert(A, nothing(), Instant::now());
    assert_eq!((healthy(&all), all.has_pending_expiry()), (None, false));
}

#[test]
fn a_flapping_gateway_leaves_one_report() {
    let mut all = ServiceReports::default();
    let now = Instant::now();
    for _ in 0..10 {
        all.insert(A, report(3), now);
        all.insert(B, report(3), now);
        all.remove_gateway(A);
        all.remove_gateway(B);
        assert_eq!(all.reports.len(), 1);
    }
}
