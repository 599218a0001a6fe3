//! Chooses the causes to list, so that one namespace's mistakes do not hide the others'.

use crate::scope::namespace_of;
use causeway_api::Severity;
use causeway_api::diagnosis::{DiagnosedCause, Diagnosis};
use std::collections::BTreeMap;

/// Maximum number of causes that are listed.
pub(super) const MAX_CAUSES: usize = 100;

/// `all` with only its most important causes.
pub(super) fn shorten(all: &Diagnosis) -> Diagnosis {
    let causes = most_important(&all.causes);
    let critical = |causes: &[DiagnosedCause]| causes.iter().filter(|one| is_critical(one)).count();
    Diagnosis {
        cluster: all.cluster.clone(),
        at: all.at,
        checks: all.checks,
        omitted: all.causes.len() - causes.len(),
        omitted_critical: critical(&all.causes) - critical(&causes),
        causes,
        gaps: all.gaps.clone(),
    }
}

/// Keeps the order of `ranked`. Within a severity, namespaces and reasons take turns for the room.
pub(super) fn most_important(ranked: &[DiagnosedCause]) -> Vec<DiagnosedCause> {
    let mut counts = BTreeMap::<_, usize>::new();
    let mut turns = Vec::new();
    for (rank, cause) in ranked.iter().enumerate() {
        let namespace = cause.location.service.as_deref().map(namespace_of);
        let turn = counts.entry((is_critical(cause), &cause.reason, namespace)).or_default();
        turns.push((!is_critical(cause), *turn, rank));
        *turn += 1;
    }
    turns.sort_unstable();
    let mut ranks = Vec::from_iter(turns.into_iter().take(MAX_CAUSES).map(|(.., rank)| rank));
    ranks.sort_unstable();
    ranks.into_iter().map(|rank| ranked[rank].clone()).collect()
}

fn is_critical(cause: &DiagnosedCause) -> bool {
    cause.severity == Severity::Critical
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn many_causes_in_one_namespace_do_not_hide_another() {
        let cause = |service: &str| {
            let location =
                json!({ "kind": "service", "name": "", "cluster": "", "service": service });
            serde_json::from_value::<DiagnosedCause>(json!({
                "reason": "unknown-name", "severity": "warning", "party": "policy",
                "location": location, "summary": service, "detail": "", "remedy": "",
                "affected": [], "symptoms": [], "omitted_affected": 0, "omitted_symptoms": 0,
            }))
            .unwrap()
        };
        let listed = most_important(&[vec![cause("web.a"); 1000], vec![cause("db.b")]].concat());
        assert_eq!(listed.len(), MAX_CAUSES);
        assert_eq!(listed[MAX_CAUSES - 1].summary, "db.b");
    }
}
