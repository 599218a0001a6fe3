//! An entry as a row of the dry-run report.

use super::AccessLogEntry;
use causeway_model::{DryRunRefusal, PolicyName, Protocol, ServiceName, SpiffeId};
use causeway_policy::AccessOutcome;

/// A denial that is only reported.
#[derive(Debug)]
pub(crate) struct DryRunDenial {
    /// The service whose policies deny. The caller may have named another one.
    pub(crate) service: ServiceName,
    pub(crate) outcome: AccessOutcome,
}

impl AccessLogEntry {
    /// Records that access policies would refuse it if they were enforced.
    pub(crate) fn record_dry_run_refusal(&self, DryRunDenial { service, outcome }: &DryRunDenial) {
        self.dry_run.get_or_init(|| outcome.to_string().into());
        let start = match &self.service {
            Some((called, _)) if called != service && self.src.is_some() => {
                format!("{}{called}: ", DryRunRefusal::VIA)
            }
            _ => String::new(),
        };
        let rule = outcome
            .rule()
            .map(|rule| (rule.policy.clone(), u16::try_from(rule.index).unwrap_or(u16::MAX)));
        self.report_dry_run(service, rule, &start);
    }

    /// Records `why` the platform's network policies would refuse it if they were enforced.
    pub(crate) fn record_network_policy_refusal(&self, why: &impl ToString) {
        self.dry_run.get_or_init(|| why.to_string().into());
        if let Some((service, _)) = &self.service {
            self.report_dry_run(service, None, DryRunRefusal::NETWORK_POLICY);
        }
    }

    /// Counts a refusal. `start` precedes the description of the operation.
    fn report_dry_run(&self, service: &ServiceName, rule: Option<(PolicyName, u16)>, start: &str) {
        self.metrics.proxy.dry_run_refusals.inc();
        let by_address = || Some(SpiffeId::unauthenticated(self.src_addr?.ip()));
        let port = self.service.as_ref().map(|(_, port)| *port);
        let port = port.or(self.dst_addr.map(|addr| addr.port()));
        let Some((caller, port)) = self.src.clone().or_else(by_address).zip(port) else { return };
        let last = match &self.http {
            Some(http) => format!("{start}{} {}", http.method, http.path),
            None if self.protocol == Protocol::Udp => format!("{start}port {port}/udp"),
            None => format!("{start}port {port}"),
        };
        let service = service.clone();
        let refusal = DryRunRefusal { service, rule, caller, count: 1, ago_ms: 0, last };
        self.metrics.dry_runs.add(refusal);
    }
}
