//! Names the changes that came just before calls began to fail.

use crate::change_scope::ChangeScope;
use crate::health_checks::Reason;
use causeway_api::diagnosis::{CauseLocation, DiagnosedCause};
use causeway_api::text::{format_rough_duration, join_limited};
use causeway_api::{DocumentChange, WATCH_AUTHOR_PREFIX};
use causeway_catalog::{AuditEntry, Catalog, CommandName};
use causeway_documents::stored_kind;
use causeway_gateway_state::DocumentHistory;
use causeway_model::ServiceName;
use std::time::Duration;

/// A change may precede the first failure by this many seconds.
const MAX_DELAY_SECS: u64 = 60;
/// It may follow the start of a cause by this many, because that is rounded down.
const ROUNDING_SECS: u64 = 10;
/// Maximum number of changes for one cause.
const MAX_NAMED: usize = 3;
/// The causes that a change of the configuration can have.
const FAILURES: [Reason; 13] = [
    Reason::LinkPaused,
    Reason::RouteToUnknownService,
    Reason::UnknownService,
    Reason::NoEndpoints,
    Reason::FailedDependency,
    Reason::UnreachableService,
    Reason::FailingService,
    Reason::DeniedByPolicy,
    Reason::LimitedByRoute,
    Reason::StoppedCalls,
    Reason::SlowService,
    Reason::CancelledCalls,
    Reason::InvalidRequests,
];
/// The commands that decide what is imported and exported, without changing a document.
const MEMBERSHIP_COMMANDS: [CommandName; 3] =
    [CommandName::LabelMember, CommandName::RemoveMember, CommandName::LeaveFederation];

/// Adds them to each of `causes` that has any. `now` is in Unix seconds.
pub(super) fn add(
    catalog: &Catalog,
    history: &DocumentHistory,
    causes: &mut [DiagnosedCause],
    now: u64,
) {
    let onsets: Vec<_> = causes.iter().map(FailureOnset::of).collect();
    let Some(first) = onsets.iter().flatten().map(|onset| onset.since).min() else { return };
    let changes: Vec<_> = history
        .since(first.saturating_sub(MAX_DELAY_SECS))
        .map(|change| RecentChange::of_document(catalog, change))
        .collect();
    let membership = catalog.audit().filter_map(RecentChange::of_membership);
    let mut changes: Vec<_> = changes.into_iter().chain(membership).collect();
    changes.sort_by_key(|change| std::cmp::Reverse(change.revision));
    for (cause, onset) in causes.iter_mut().zip(onsets) {
        let Some(onset) = onset else { continue };
        let found = changes.iter().filter(|change| onset.follows(change)).take(MAX_NAMED);
        let found: Vec<_> = found.collect();
        let Some(latest) = found.first() else { continue };
        let named: Vec<String> = found.iter().map(|change| change.describe(now)).collect();
        cause.detail = format!("{}; it began after {}", cause.detail, named.join(", and "));
        // Otherwise the latest change may be the repair.
        if latest.has_undo && !found.iter().any(|change| change.is_undone) {
            let revision = latest.revision;
            cause.detail += &format!("; `causeway undo {revision} --dry-run` shows the way back");
        }
    }
}

/// A change that can make calls fail.
struct RecentChange {
    revision: u64,
    at: u64,
    by: String,
    what: String,
    scope: ChangeScope,
    has_undo: bool,
    /// Whether the document has its earlier version again.
    is_undone: bool,
}

impl RecentChange {
    fn of_document(catalog: &Catalog, change: DocumentChange) -> Self {
        let DocumentChange { revision, at, by, kind, name, fields, before, after, .. } = change;
        let document = format!("{}/{name}", kind.to_lowercase());
        let what = match (&before, &after) {
            (None, _) => format!("{document} was created"),
            (_, None) => format!("{document} was deleted"),
            _ => format!("{document} changed in {}", join_limited(&fields, MAX_NAMED, ", ")),
        };
        // A new service or export takes nothing away, and a workload that joins creates one.
        let scope = match ChangeScope::of(&kind, &name, [&before, &after]) {
            ChangeScope::Service(_) | ChangeScope::Links(_) if before.is_none() => {
                ChangeScope::None
            }
            // That is the repair, and not the cause.
            _ if by.starts_with(WATCH_AUTHOR_PREFIX) => ChangeScope::None,
            scope => scope.with_other_routes(catalog),
        };
        let current = stored_kind(&kind).and_then(|kind| kind.spec(catalog, &name));
        let is_undone = current == before;
        Self { revision, at, by, what, scope, has_undo: current == after && !is_undone, is_undone }
    }

    fn of_membership(entry: &AuditEntry) -> Option<Self> {
        let is_relevant = MEMBERSHIP_COMMANDS.iter().any(|name| name.as_str() == entry.command);
        (is_relevant && entry.refused.is_none()).then(|| Self {
            revision: entry.revision.0,
            at: entry.at,
            by: entry.by.clone(),
            what: format!("{} {}", entry.command, entry.subject),
            scope: ChangeScope::Links(None),
            has_undo: false,
            is_undone: false,
        })
    }

    fn describe(&self, now: u64) -> String {
        let age = format_rough_duration(Duration::from_secs(now.saturating_sub(self.at)));
        let undone = if self.is_undone { ", and undone since" } else { "" };
        format!("{} (by {}, {age} ago{undone})", self.what, self.by)
    }
}

/// Which calls fail, and since when.
struct FailureOnset {
    reason: Reason,
    /// Those of the cause and of its symptoms.
    services: Vec<ServiceName>,
    since: u64,
}

impl FailureOnset {
    fn of(cause: &DiagnosedCause) -> Option<Self> {
        let service = |location: &CauseLocation| location.service.as_ref()?.parse().ok();
        let symptoms = cause.symptoms.iter().map(|symptom| &symptom.location);
        Some(Self {
            reason: Reason::from_name(&cause.reason).filter(|reason| FAILURES.contains(reason))?,
            services: symptoms.chain([&cause.location]).filter_map(service).collect(),
            since: cause.since?,
        })
    }

    fn follows(&self, change: &RecentChange) -> bool {
        let period = self.since.saturating_sub(MAX_DELAY_SECS)..=self.since + ROUNDING_SECS;
        period.contains(&change.at) && self.is_concerned(&change.scope)
    }

    fn is_concerned(&self, scope: &ChangeScope) -> bool {
        use Reason::{DeniedByPolicy, LinkPaused, NoEndpoints, StoppedCalls, UnknownService};
        let is_missing = matches!(self.reason, LinkPaused | UnknownService | NoEndpoints);
        let is_denied = self.reason == DeniedByPolicy;
        let is_covered = || self.services.iter().any(|service| scope.covers(service));
        match scope {
            _ if self.reason == StoppedCalls => {
                matches!(scope, ChangeScope::Service(_)) && is_covered()
            }
            ChangeScope::Access(_) => !is_missing && is_covered(),
            ChangeScope::Route { .. } | ChangeScope::Service(_) => is_covered(),
            ChangeScope::Links(_) => is_missing || is_denied,
            ChangeScope::Egress | ChangeScope::None => false,
        }
    }
}
