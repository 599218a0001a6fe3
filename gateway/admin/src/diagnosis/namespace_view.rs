//! The part of a diagnosis that a limited credential may see.
//!
//! The texts of a cause can name any service. So a cause elsewhere is only listed if it affects the
//! credential's namespaces, and then without its texts.

use crate::scope::NamespaceScope;
use causeway_api::LocationKind;
use causeway_api::diagnosis::{CauseLocation, DiagnosedCause, Diagnosis};
use std::collections::BTreeSet;

/// `sidecars` has the workload IDs in `scope`.
pub(super) fn limit(
    all: &Diagnosis,
    scope: &NamespaceScope,
    sidecars: &BTreeSet<String>,
) -> Diagnosis {
    let is_own = |location: &CauseLocation| match &location.service {
        Some(service) => scope.contains_name(service),
        None => sidecars.contains(&location.name),
    };
    let is_own_caller =
        |caller: &String| scope.contains_name(caller.split(' ').next().unwrap_or_default());
    let limit_cause = |mut cause: DiagnosedCause| {
        cause.affected.retain(is_own_caller);
        cause.symptoms.retain(|symptom| is_own(&symptom.location));
        cause.omitted_affected = 0;
        cause.omitted_symptoms = 0;
        if is_own(&cause.location) {
            return Some(cause);
        }
        let is_felt = !cause.affected.is_empty() || !cause.symptoms.is_empty();
        is_felt.then(|| without_details(cause, &all.cluster))
    };
    let causes = all.causes.iter().cloned().filter_map(limit_cause).collect();
    let gap = "a limit was reached, so causes may be missing: the platform team can see which";
    let gaps = Vec::from_iter((!all.gaps.is_empty()).then(|| gap.to_owned()));
    Diagnosis { cluster: all.cluster.clone(), causes, gaps, ..*all }
}

fn without_details(cause: DiagnosedCause, cluster: &str) -> DiagnosedCause {
    DiagnosedCause {
        location: CauseLocation {
            kind: LocationKind::Cluster.into(),
            name: cluster.to_owned(),
            cluster: cluster.to_owned(),
            service: None,
            host: None,
        },
        summary: format!("a problem outside your namespaces affects them: {}", cause.reason),
        detail: "your credential does not cover its location".to_owned(),
        remedy: "`causeway edges` shows which calls fail; ask their service's owner, or the \
            platform team"
            .to_owned(),
        ..cause
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn cause(service: Option<&str>, affected: &[&str], symptoms: &[Value]) -> Value {
        let name = service.unwrap_or("07");
        json!({
            "reason": "failing-service", "severity": "critical", "party": "application",
            "location": { "kind": "service", "name": name, "cluster": "iad", "service": service },
            "summary": name, "detail": name, "remedy": name, "since": null, "affected": affected,
            "symptoms": symptoms, "omitted_affected": 0, "omitted_symptoms": 0,
        })
    }

    #[test]
    fn other_namespaces_are_not_named() {
        let own = cause(Some("web.shop"), &["job.bank in iad", "job.shop in iad"], &[]);
        let foreign = cause(Some("api.bank"), &["job.bank in iad"], &[]);
        let causes = [
            cause(Some("db.bank"), &[], &[own.clone(), foreign.clone()]),
            cause(Some("log.bank"), &["web.shop in iad"], &[]),
            cause(None, &[], &[]),
            foreign,
            own,
        ];
        let all = json!({
            "cluster": "iad", "at": 1, "checks": 1, "causes": causes, "omitted": 0,
            "omitted_critical": 0, "gaps": ["api.bank"],
        });
        let scope = NamespaceScope::new(Some(["shop".parse().unwrap()].into()));
        let seen = limit(&serde_json::from_value(all).unwrap(), &scope, &["07".to_owned()].into());
        let names = Vec::from_iter(seen.causes.iter().map(|cause| &cause.location.name));
        assert_eq!(names, ["iad", "iad", "07", "web.shop"]);
        assert_eq!(seen.causes[0].symptoms[0].summary, "web.shop");
        assert!(!json!(seen).to_string().contains("bank"), "{seen:?}");
    }
}
