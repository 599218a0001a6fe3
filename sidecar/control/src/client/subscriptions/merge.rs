//! Merges the gateways' reports about one service. Pure.
//!
//! The latest report is not always the best: a gateway that has just restarted or lost its links
//! has less data than the others.

use causeway_model::{ClusterId, NodeId};
use causeway_wire::view::{Offer, ServiceView};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a lost gateway's report overrides a report without healthy endpoints. A restarted
/// gateway relearns endpoints within seconds.
const LOST_GATEWAY_GRACE: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
struct ServiceReport {
    /// The sender, or [`NodeId::ANY`] for cached data.
    gateway: NodeId,
    /// The sender's session has ended.
    lost: bool,
    view: Arc<ServiceView>,
}

/// The reports about one service, from each connected gateway and from the last lost one.
#[derive(Clone, Debug, Default)]
pub(super) struct ServiceReports {
    /// Oldest first.
    reports: Vec<ServiceReport>,
    /// When a report newer than the lost gateway's first arrived.
    replaced_since: Option<Instant>,
}

impl ServiceReports {
    /// Starts with cached data, which the first report replaces.
    pub(super) fn from_cache(view: Arc<ServiceView>) -> Self {
        let report = ServiceReport { gateway: NodeId::ANY, lost: true, view };
        Self { reports: vec![report], replaced_since: None }
    }

    /// Records a report from a connected gateway.
    pub(super) fn insert(&mut self, gateway: NodeId, view: Arc<ServiceView>, now: Instant) {
        self.reports.retain(|report| {
            report.gateway != NodeId::ANY && (report.lost || report.gateway != gateway)
        });
        if self.has_lost_report() {
            self.replaced_since.get_or_insert(now);
        }
        self.reports.push(ServiceReport { gateway, lost: false, view });
    }

    /// Handles the end of a session. Its report is dropped if another gateway has sent one.
    pub(super) fn remove_gateway(&mut self, gateway: NodeId) {
        let others = self.reports.iter().any(|report| !report.lost && report.gateway != gateway);
        if others {
            self.reports.retain(|report| report.lost || report.gateway != gateway);
            return;
        }
        if self.reports.iter().any(|report| !report.lost) {
            // reports from gateways lost earlier are older still
            self.reports.retain(|report| !report.lost);
            self.replaced_since = None;
        }
        self.reports.iter_mut().for_each(|report| report.lost = true);
    }

    /// Drops a lost gateway's report after the grace period. Returns whether it did.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        let due = self
            .replaced_since
            .is_some_and(|since| now.saturating_duration_since(since) >= LOST_GATEWAY_GRACE);
        if due {
            self.reports.retain(|report| !report.lost);
            self.replaced_since = None;
        }
        due
    }

    /// Whether [`expire`](Self::expire) has something left to drop.
    pub(super) fn has_pending_expiry(&self) -> bool {
        self.replaced_since.is_some()
    }

    fn has_lost_report(&self) -> bool {
        self.reports.iter().any(|report| report.lost)
    }

    /// The best offer of each cluster, in the order of the longest report. `None` without reports.
    pub(super) fn merged(&self) -> Option<Arc<ServiceView>> {
        let longest = self.reports.iter().max_by_key(|report| report.view.offers.len())?;
        if self.reports.len() == 1 {
            return Some(Arc::clone(&longest.view));
        }
        let mut offers: Vec<Offer> = Vec::with_capacity(longest.view.offers.len());
        let others = self.reports.iter().flat_map(|report| &report.view.offers);
        for offer in longest.view.offers.iter().chain(others) {
            let cluster = offer.cluster.id;
            if offers.iter().all(|known| known.cluster.id != cluster) {
                offers.extend(self.best(cluster).cloned());
            }
        }
        Some(Arc::new(ServiceView { name: longest.view.name.clone(), offers }))
    }

    /// The best offer of `cluster`; the latest wins ties. A lost gateway's offer is used only if no
    /// live one has a healthy endpoint.
    fn best(&self, cluster: ClusterId) -> Option<&Offer> {
        let best = |lost: bool| {
            let reports = self.reports.iter().filter(|report| report.lost == lost);
            let offers = reports.flat_map(|report| &report.view.offers);
            offers.filter(|offer| offer.cluster.id == cluster).max_by_key(|offer| {
                (offer.stale_for.is_none(), offer.healthy > 0, offer.endpoints.len())
            })
        };
        let (live, lost) = (best(false), best(true));
        match (live, lost) {
            (Some(live), Some(lost)) if live.healthy == 0 && lost.healthy > 0 => Some(lost),
            (live, lost) => live.or(lost),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{name, view};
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
        let (mut all, now) = (ServiceReports::default(), Instant::now());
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
        let (mut all, now) = (ServiceReports::default(), Instant::now());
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
        let (mut all, now) = (ServiceReports::default(), Instant::now());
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
        let (mut all, now) = (ServiceReports::default(), Instant::now());
        for _ in 0..10 {
            all.insert(A, report(3), now);
            all.insert(B, report(3), now);
            all.remove_gateway(A);
            all.remove_gateway(B);
            assert_eq!(all.reports.len(), 1);
        }
    }
}
