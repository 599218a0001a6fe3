//! Names the changes that came just before calls began to fail.

use crate::health_checks::Reason;
use causeway_api::diagnosis::DiagnosedCause;
use causeway_api::text::format_rough_duration;
use causeway_catalog::{AuditEntry, Catalog, CommandName};
use causeway_model::ServiceName;
use std::time::Duration;

/// A change may precede the first failure by this many seconds.
const MAX_DELAY_SECS: u64 = 60;
/// It may follow the start of a cause by this many, because that is rounded down.
const ROUNDING_SECS: u64 = 10;
/// Maximum number of changes for one cause.
const MAX_NAMED: usize = 3;
/// The causes that a change of the configuration can have.
const FAILURES: [Reason; 7] = [
    Reason::RouteToUnknownService,
    Reason::UnknownService,
    Reason::NoEndpoints,
    Reason::UnreachableService,
    Reason::FailingService,
    Reason::DeniedByPolicy,
    Reason::LimitedByRoute,
];

/// Adds them to each of `causes` that has any. `now` is in Unix seconds.
pub(super) fn add(catalog: &Catalog, causes: &mut [DiagnosedCause], now: u64) {
    for cause in causes {
        let Some(failure) = FailureOnset::of(cause) else { continue };
        let found: Vec<_> =
            catalog.audit().filter(|entry| failure.follows(catalog, entry)).collect();
        let describe = |entry: &&AuditEntry| {
            let age = format_rough_duration(Duration::from_secs(now.saturating_sub(entry.at)));
            format!("{} {} (by {}, {age} ago)", entry.command, entry.subject, entry.by)
        };
        let latest: Vec<String> = found.iter().rev().take(MAX_NAMED).map(describe).collect();
        if !latest.is_empty() {
            cause.detail = format!("{}; it began after {}", cause.detail, latest.join(", and "));
        }
    }
}

/// Which calls fail, and since when.
struct FailureOnset {
    reason: Reason,
    service: ServiceName,
    since: u64,
}

impl FailureOnset {
    fn of(cause: &DiagnosedCause) -> Option<Self> {
        Some(Self {
            reason: Reason::from_name(&cause.reason).filter(|reason| FAILURES.contains(reason))?,
            service: cause.location.service.as_ref()?.parse().ok()?,
            since: cause.since?,
        })
    }

    fn follows(&self, catalog: &Catalog, entry: &AuditEntry) -> bool {
        let period = self.since.saturating_sub(MAX_DELAY_SECS)..=self.since + ROUNDING_SECS;
        entry.refused.is_none() && period.contains(&entry.at) && self.is_concerned(catalog, entry)
    }

    fn is_concerned(&self, catalog: &Catalog, entry: &AuditEntry) -> bool {
        use CommandName as Command;
        let Some(command) = Command::from_text(&entry.command) else { return false };
        let name = entry.subject.split(' ').next().unwrap_or_default();
        let namespace = name.rsplit_once('.').map(|(_, namespace)| namespace);
        let is_in_namespace = namespace == Some(self.service.namespace().as_str());
        let is_denied = self.reason == Reason::DeniedByPolicy;
        let is_missing = matches!(self.reason, Reason::UnknownService | Reason::NoEndpoints);
        match command {
            Command::SetAccessPolicy => {
                let mut policies = catalog.access_policies_of(&self.service);
                !is_missing && policies.any(|(policy, _)| policy.to_string() == name)
            }
            Command::RemoveAccessPolicy => is_denied && is_in_namespace,
            Command::SetRoute => self.is_in_route(catalog, name),
            Command::RemoveRoute => !is_denied && is_in_namespace,
            Command::DefineService
            | Command::RemoveService
            | Command::Export
            | Command::Unexport => (is_missing || is_denied) && name == self.service.to_string(),
            // these decide what is imported and exported
            Command::LabelMember
            | Command::RemoveMember
            | Command::RefuseMember
            | Command::LeaveFederation
            | Command::SetFederationMerge
            | Command::SetLinkPolicy
            | Command::PauseLink => is_missing || is_denied,
            _ => false,
        }
    }

    /// Whether the service is a parent or a backend of the route `name`.
    fn is_in_route(&self, catalog: &Catalog, name: &str) -> bool {
        let Some(record) = name.parse().ok().and_then(|name| catalog.route(&name)) else {
            return false;
        };
        let route = &record.route;
        let mut backends = route.rules.iter().flat_map(|rule| &rule.backend_refs);
        route.parent_refs.iter().any(|parent| parent.name == self.service)
            || backends.any(|backend| backend.name == self.service)
    }
}
