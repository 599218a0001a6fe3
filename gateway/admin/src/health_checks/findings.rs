//! Collects check results, and the causes that those which did not pass stand for.

use super::Reason;
use causeway_api::diagnosis::{CauseLocation, DiagnosedCause};
use causeway_api::{CheckResult, CheckState, LocationKind, Severity};
use causeway_gateway_state::ClusterReplica;
use causeway_runtime::clock::unix_now;
use std::fmt::Display;
use std::time::Duration;

/// The results of some checks.
#[derive(Clone, Debug, Default)]
pub(crate) struct CheckFindings {
    pub(crate) checks: Vec<CheckResult>,
    /// Each is reported by one of `checks`.
    pub(crate) causes: Vec<DiagnosedCause>,
    /// What has no cause only because of a limit.
    pub(crate) gaps: Vec<String>,
}

impl CheckFindings {
    /// Adds `check`. Unless it passed, it also becomes a cause, which is returned.
    pub(super) fn add(
        &mut self,
        reason: Reason,
        location: &CauseLocation,
        check: CheckResult,
    ) -> Option<&mut DiagnosedCause> {
        self.checks.push(check.clone());
        self.add_part(reason, location, check)
    }

    /// Like `add`, for one part of a check that is added separately.
    pub(super) fn add_part(
        &mut self,
        reason: Reason,
        location: &CauseLocation,
        check: CheckResult,
    ) -> Option<&mut DiagnosedCause> {
        let why = check.cause?;
        let detail = format!("{why} ({}: {})", check.name, check.seen);
        let mut cause = cause(reason, location.clone(), detail, check.fix.unwrap_or_default());
        if check.state == CheckState::Failed {
            cause.severity = Severity::Critical.into();
        }
        self.causes.push(cause);
        self.causes.last_mut()
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.checks.extend(other.checks);
        self.causes.extend(other.causes);
        self.gaps.extend(other.gaps);
    }
}

/// Records that `cause`, if there is one, began `age` ago.
pub(super) fn set_age(cause: Option<&mut DiagnosedCause>, age: Option<Duration>) {
    if let Some(cause) = cause {
        cause.since = age.map(|age| unix_now().saturating_sub(age.as_secs()));
    }
}

/// A cause with [`Severity::Warning`], whose start and affected callers are not known yet.
pub(crate) fn cause(
    reason: Reason,
    location: CauseLocation,
    detail: impl Into<String>,
    remedy: impl Into<String>,
) -> DiagnosedCause {
    DiagnosedCause {
        reason: reason.name().to_owned(),
        severity: Severity::Warning.into(),
        party: reason.party().as_str().to_owned(),
        summary: format!("{} {}", describe(&location), reason.headline()),
        location,
        detail: detail.into(),
        remedy: remedy.into(),
        since: None,
        affected: Vec::new(),
        symptoms: Vec::new(),
        omitted_affected: 0,
        omitted_symptoms: 0,
    }
}

/// Formats `location` as the subject of a sentence.
pub(crate) fn describe(location: &CauseLocation) -> String {
    let CauseLocation { kind, name, cluster, service, host } = location;
    if let Some(host) = host
        && kind.is_any_of(&[LocationKind::Endpoint, LocationKind::Sidecar])
    {
        let of_service = service.as_ref().map(|service| format!(" of {service}"));
        return format!("the {kind}{} on {host} in {cluster}", of_service.unwrap_or_default());
    }
    match (kind.known(), service) {
        (Some(LocationKind::Cluster), _) => format!("cluster {name}"),
        (Some(LocationKind::Link), _) => format!("the link from {cluster} to {name}"),
        (Some(LocationKind::Registry), _) => format!("the registry of {cluster}"),
        (Some(LocationKind::Certificate), _) => format!("the certificate authority of {cluster}"),
        (Some(LocationKind::Service), _) => format!("{name} in {cluster}"),
        (_, Some(service)) => format!("{kind} {name} of {service} in {cluster}"),
        (_, None) => format!("{kind} {name} in {cluster}"),
    }
}

pub(crate) fn location(
    kind: LocationKind,
    name: impl Display,
    cluster: impl Display,
) -> CauseLocation {
    let name = name.to_string();
    let service = (kind == LocationKind::Service).then(|| name.clone());
    CauseLocation { kind: kind.into(), name, cluster: cluster.to_string(), service, host: None }
}

/// A location in this cluster.
pub(super) fn local(
    replica: &ClusterReplica,
    kind: LocationKind,
    name: impl Display,
) -> CauseLocation {
    location(kind, name, &replica.node.cluster().name)
}

/// The location of something of which this cluster has only one.
pub(super) fn cluster_wide(replica: &ClusterReplica, kind: LocationKind) -> CauseLocation {
    local(replica, kind, &replica.node.cluster().name)
}
