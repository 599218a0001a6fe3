//! Rate limits for one sidecar session. No I/O.
//!
//! The limits are far above what any release sends, so only a broken or hostile sidecar reaches
//! them. A sidecar sends lists at most every 10 ms, retries a registration after 250 ms a few times
//! and then every second, and retries a renewal after a minute, or 10 s without a valid SVID.

use causeway_gateway_state::token_bucket::{DebtBucket, latest_debt, units};
use causeway_wire::control::ToGateway;
use std::time::{Duration, Instant};

/// Health and trust reports: 100 per second. A health report can cause a presence update to every
/// gateway.
const REPORT_INTERVAL: Duration = Duration::from_millis(10);
/// All services of a workload ([`causeway_wire::control::MAX_SERVED`]) may change health at once,
/// several times in a row.
const REPORT_BURST: u32 = 512;
/// Service and instance lists: 500 units per second. A sidecar sends at most 200 lists per second.
const LIST_INTERVAL: Duration = Duration::from_millis(2);
/// Enough for an initial list of the maximum number of services.
const LIST_BURST: u32 = 2_000;
/// New subscriptions per unit. Each is looked up in every linked cluster's offers and sent.
const SUBSCRIPTIONS_PER_UNIT: usize = 8;
/// Watched instances per unit.
const INSTANCES_PER_UNIT: usize = 1_024;
/// Dry-run refusals per unit. Each is checked against its service's policies. A sidecar reports
/// them every 5 s.
const DRY_RUN_REFUSALS_PER_UNIT: usize = 4;
/// Rows and events of traffic reports per unit. The largest report of a second costs 77 units.
const ROWS_PER_UNIT: usize = 8;
/// Registrations: 5 per second. Each reads the registry, and the first with ports writes to it.
const REGISTER_INTERVAL: Duration = Duration::from_millis(200);
const REGISTER_BURST: u32 = 32;
/// VIP and endpoint lookups: 200 per second. The first request for a name writes to the registry.
/// Sidecars cache the results.
const VIP_INTERVAL: Duration = Duration::from_millis(5);
/// An application may resolve many names at startup.
const VIP_BURST: u32 = 1_024;
/// Certificates: 6 per minute. Each needs a signature with the CA key.
const SIGN_INTERVAL: Duration = Duration::from_secs(10);
/// A sidecar has at most 4 renewals in flight.
const SIGN_BURST: u32 = 4;

/// The token buckets of one session.
pub(crate) struct SidecarRateLimits {
    reports: DebtBucket,
    lists: DebtBucket,
    registrations: DebtBucket,
    signatures: DebtBucket,
    vips: DebtBucket,
}

impl SidecarRateLimits {
    pub(crate) fn new() -> Self {
        Self {
            reports: DebtBucket::new(REPORT_INTERVAL, REPORT_BURST),
            lists: DebtBucket::new(LIST_INTERVAL, LIST_BURST),
            registrations: DebtBucket::new(REGISTER_INTERVAL, REGISTER_BURST),
            signatures: DebtBucket::new(SIGN_INTERVAL, SIGN_BURST),
            vips: DebtBucket::new(VIP_INTERVAL, VIP_BURST),
        }
    }

    /// Charges for `message`, which adds `new_subscriptions` services. Returns whether the next
    /// message must wait.
    pub(crate) fn charge(
        &mut self,
        now: Instant,
        message: &ToGateway,
        new_subscriptions: usize,
    ) -> bool {
        let (bucket, cost) = match message {
            ToGateway::Subscribe(_) => {
                (&mut self.lists, units(new_subscriptions, SUBSCRIPTIONS_PER_UNIT))
            }
            ToGateway::WatchInstances(watch) => {
                (&mut self.lists, units(watch.instances.len(), INSTANCES_PER_UNIT))
            }
            ToGateway::WatchAddresses(watch) => {
                (&mut self.lists, units(watch.add.len(), SUBSCRIPTIONS_PER_UNIT))
            }
            ToGateway::DryRuns(report) => {
                (&mut self.lists, units(report.refusals.len(), DRY_RUN_REFUSALS_PER_UNIT))
            }
            ToGateway::Traffic(report) => {
                (&mut self.lists, units(report.rows.len() + report.events.len(), ROWS_PER_UNIT))
            }
            ToGateway::Details(details) => {
                let transfers = details.transfers.as_ref().map_or(0, |report| report.rows.len());
                let rows = details.peers.len() + details.groups.len() + transfers;
                (&mut self.lists, units(rows, ROWS_PER_UNIT))
            }
            ToGateway::Outside(report) => {
                (&mut self.lists, units(report.rows.len(), ROWS_PER_UNIT))
            }
            ToGateway::Register(_) | ToGateway::NewerRevisions(_) => (&mut self.registrations, 1),
            ToGateway::Renew(_) | ToGateway::Join(_) | ToGateway::Attest(_) => {
                (&mut self.signatures, 1)
            }
            ToGateway::AskVip(_) | ToGateway::FindVip(_) | ToGateway::FindEndpoint(_) => {
                (&mut self.vips, 1)
            }
            ToGateway::ReportHealth(_)
            | ToGateway::Attach(_)
            | ToGateway::Trust(_)
            | ToGateway::Exposed(_)
            | ToGateway::RunsAs(_)
            | ToGateway::Hello(_)
            | ToGateway::Deregister(_) => (&mut self.reports, 1),
        };
        bucket.charge(now, cost);
        self.resume_at(now).is_some()
    }

    /// When the next message may be read, or `None` if immediately.
    pub(crate) fn resume_at(&self, now: Instant) -> Option<Instant> {
        let buckets =
            [&self.reports, &self.lists, &self.registrations, &self.signatures, &self.vips];
        latest_debt(buckets, now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::{ClusterId, DryRunRefusal, Health, WorkloadId};
    use causeway_wire::control::{
        AskVip, DryRunReport, FindVip, MAX_DRY_RUN_REFUSALS, MAX_SERVED, MAX_SUBSCRIPTIONS,
        MAX_WATCHED, Register, Renew, ReportHealth, Subscribe, WatchInstances,
    };

    fn watch(count: usize) -> ToGateway {
        WatchInstances { instances: vec![(ClusterId::new(7).unwrap(), WorkloadId(1)); count] }
            .into()
    }

    fn subscribe() -> ToGateway {
        Subscribe { services: Vec::new() }.into()
    }

    fn health() -> ToGateway {
        ReportHealth { service: "a.b".parse().unwrap(), health: Health::Healthy }.into()
    }

    /// A dry-run report of the maximum length.
    fn dry_runs() -> ToGateway {
        let refusal = DryRunRefusal {
            service: "a.b".parse().unwrap(),
            rule: None,
            caller: "spiffe://iad.mesh/ns/a/sa/b".parse().unwrap(),
            count: 1,
            ago_ms: 0,
            last: String::new(),
        };
        DryRunReport { refusals: vec![refusal; MAX_DRY_RUN_REFUSALS], others: 0 }.into()
    }

    fn ask_vip() -> ToGateway {
        AskVip { request: 1, name: "a.b".parse().unwrap() }.into()
    }

    fn find_vip() -> ToGateway {
        FindVip { request: 1, vip: causeway_model::Vip::new(1).unwrap() }.into()
    }

    fn renew() -> ToGateway {
        Renew { request: 1, csr: Vec::new() }.into()
    }

    fn register() -> ToGateway {
        let services = Vec::new();
        Register {
            request: 1,
            services,
            locality: None,
            weight: 1,
            overlay: Vec::new(),
            former: Vec::new(),
            member: None,
            closed_ports: Default::default(),
        }
        .into()
    }

    /// The busiest legitimate sidecar: it serves, uses and watches the maximum, and sends updates
    /// as fast as its throttles allow for a minute.
    #[test]
    fn a_busy_sidecar_is_never_throttled() {
        let start = Instant::now();
        let mut limits = SidecarRateLimits::new();
        assert!(!limits.charge(start, &register(), 0));
        assert!(!limits.charge(start, &subscribe(), MAX_SUBSCRIPTIONS));
        assert!(!limits.charge(start, &watch(MAX_WATCHED), 0));
        assert!(!(0..1_000).any(|_| limits.charge(start, &ask_vip(), 0)));
        for ms in (0..60_000).step_by(10) {
            let now = start + Duration::from_millis(ms);
            assert!(!limits.charge(now, &subscribe(), 1), "{ms}");
            assert!(!limits.charge(now, &watch(1_000), 0), "{ms}");
            if ms % 1_000 == 0 {
                assert!(!limits.charge(now, &register(), 0), "{ms}");
                let waited = (0..MAX_SERVED).any(|_| limits.charge(now, &health(), 0));
                assert!(!waited, "{ms}");
            }
            if ms % 30_000 == 0 {
                assert!(!limits.charge(now, &renew(), 0), "{ms}");
            }
        }
    }

    #[test]
    fn each_message_kind_is_limited_to_its_rate() {
        let read_in_100_s = |message: ToGateway, new_subscriptions| {
            let start = Instant::now();
            let mut limits = SidecarRateLimits::new();
            let mut now = start;
            let mut read = 0;
            while now < start + Duration::from_secs(100) {
                limits.charge(now, &message, new_subscriptions);
                read += 1;
                now = limits.resume_at(now).unwrap_or(now);
            }
            read
        };
        assert_eq!(read_in_100_s(health(), 0), 10_512);
        assert_eq!(read_in_100_s(subscribe(), 0), 52_000);
        assert_eq!(read_in_100_s(subscribe(), MAX_SUBSCRIPTIONS), 102);
        assert_eq!(read_in_100_s(watch(MAX_WATCHED), 0), 800);
        assert_eq!(read_in_100_s(dry_runs(), 0), 800);
        assert_eq!(read_in_100_s(register(), 0), 532);
        assert_eq!(read_in_100_s(renew(), 0), 14);
        assert_eq!(read_in_100_s(ask_vip(), 0), 21_024);
        assert_eq!(read_in_100_s(find_vip(), 0), 21_024);
    }

    #[test]
    fn the_fifth_certificate_request_triggers_throttling() {
        let now = Instant::now();
        let mut limits = SidecarRateLimits::new();
        let waits: Vec<bool> = (0..5).map(|_| limits.charge(now, &renew(), 0)).collect();
        assert_eq!(waits, [false, false, false, false, true]);
        assert_eq!(limits.resume_at(now), Some(now + SIGN_INTERVAL));
    }
}
