//! Checks for offers with conflicting definitions or policies, and for the import limit.

use super::MAX_LISTED;
use causeway_api::CheckResult;
use causeway_api::check::{ok, warning};
use causeway_api::text::{join_limited, pluralize};
use causeway_links::ConflictReason;
use causeway_model::{ClusterName, ServiceName};
use causeway_wire::view::{Offer, PolicyDigest, ServiceView};

const NAME: &str = "service definitions";

/// An excluded offer.
pub(super) struct ExcludedImport {
    pub(super) service: ServiceName,
    /// The offering cluster.
    pub(super) cluster: String,
    /// The cluster whose definition takes precedence.
    pub(super) against: String,
    pub(super) why: ConflictReason,
}

/// Reports the `excluded` offers found after scanning `scanned` of `all` imports.
pub(super) fn definitions(excluded: &[ExcludedImport], scanned: usize, all: usize) -> CheckResult {
    let of = if scanned < all {
        format!("the first {scanned} of {all} imported offers")
    } else {
        format!("{all} imported offers")
    };
    // Not merging a local service with the peer's is configured behavior, not a conflict.
    let (unmerged, conflicts): (Vec<_>, Vec<_>) =
        excluded.iter().partition(|excluded| matches!(excluded.why, ConflictReason::NotMerged));
    let unmerged = match &unmerged[..] {
        [] => String::new(),
        [first, ..] => format!(
            "; {} have the same name as a local service and are not merged with it: {} of {}{}",
            unmerged.len(),
            first.service,
            first.cluster,
            if unmerged.len() > 1 { " and others" } else { "" }
        ),
    };
    if conflicts.is_empty() {
        return ok(NAME, format!("no conflicts among {of}{unmerged}"));
    }
    let named = conflicts.iter().map(|excluded| {
        format!("{} of {} conflicts with {}", excluded.service, excluded.cluster, excluded.against)
    });
    let named = join_limited(named, MAX_LISTED, ", ");
    let seen = format!("{} of {of} are excluded: {named}{unmerged}", conflicts.len());
    let causes = conflicts
        .iter()
        .map(|excluded| format!("{} of {}: {}", excluded.service, excluded.cluster, excluded.why));
    let fix = "make the definitions match, or rename one of the services; `causeway services show \
        NAME` shows every cluster's offer";
    warning(NAME, seen, join_limited(causes, MAX_LISTED, "; "), fix)
}

/// Describes the copies that lack the access policies of the nearest. A linked cluster only reports
/// its policies with its endpoints, for services in use.
pub(super) fn copies_with_other_policies(view: &ServiceView) -> Vec<String> {
    let mut known =
        view.offers.iter().filter(|one| one.handle.is_none() || !one.endpoints.is_empty());
    let Some(nearest) = known.next() else { return Vec::new() };
    let describe = |offer: &Offer| {
        let is_unknown = offer.policy_digest == Some(PolicyDigest::unknown(offer.cluster.id));
        format!("{}{}", offer.cluster.name, if is_unknown { " (not reported)" } else { "" })
    };
    known
        .filter(|other| other.lacks_policies_of(nearest))
        .map(|other| format!("{} in {} and {}", view.name, describe(nearest), describe(other)))
        .collect()
}

/// Warns of `copies`, if there are any.
pub(super) fn other_policies(copies: &[String]) -> Option<CheckResult> {
    if copies.is_empty() {
        return None;
    }
    let named = join_limited(copies.iter().cloned(), MAX_LISTED, ", ");
    let cause = "each cluster enforces only its own policies, so calls do not overflow to the \
        second one, and its policies decide after a failover or evacuation";
    let fix = "compare `causeway get accesspolicy -o yaml` in both clusters and apply the same \
        policies; upgrade gateways before 0.3, which do not report theirs";
    Some(warning("service copies", format!("access policies differ: {named}"), cause, fix))
}

/// Reports that `cluster` exceeds the import limit.
pub(super) fn over_limit(
    cluster: &ClusterName,
    imported: usize,
    limit: usize,
    rejected: u64,
) -> CheckResult {
    let seen = format!(
        "services imported: {imported}, limit {limit}; rejected so far: {}",
        pluralize(rejected, "offer")
    );
    let cause = format!(
        "{cluster} offers more services than the per-cluster import limit: some are not available \
         here"
    );
    let fix = format!(
        "export fewer services from {cluster}, or spread them over several clusters; `causeway \
         link show {cluster}` lists some of them"
    );
    warning(format!("imports of {cluster}"), seen, cause, fix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;
    use causeway_model::{ClusterId, Protocol};

    fn excluded(service: &str, cluster: &str, why: ConflictReason) -> ExcludedImport {
        ExcludedImport {
            service: service.parse().unwrap(),
            cluster: cluster.into(),
            against: "fra".into(),
            why,
        }
    }

    fn other_protocol() -> ConflictReason {
        let defined_by = ClusterId::new(3).unwrap();
        ConflictReason::OtherProtocol {
            port: 80,
            expected: Protocol::Http,
            found: Protocol::Tcp,
            defined_by,
        }
    }

    #[test]
    fn colliding_definitions_are_named_with_both_sides() {
        assert_eq!(definitions(&[], 5, 5).seen, "no conflicts among 5 imported offers");
        let check = definitions(&[excluded("payments.shop", "phx", other_protocol())], 5, 5);
        assert_eq!(
            (check.state.as_str(), check.seen.as_str()),
            (
                "warning",
                "1 of 5 imported offers are excluded: payments.shop of phx conflicts with fra"
            )
        );
        assert!(check.cause.unwrap().starts_with("payments.shop of phx: its port 80 uses "));
        let many: Vec<_> =
            (0..20).map(|n| excluded(&format!("s{n}.shop"), "phx", other_protocol())).collect();
        let check = definitions(&many, 20_000, 500_000);
        assert!(check.seen.starts_with(
            "20 of the first 20000 of 500000 imported offers are excluded: s0.shop of"
        ));
        assert!(check.seen.ends_with(", and 12 more"), "{}", check.seen);
    }

    #[test]
    fn a_deliberately_unmerged_service_is_ok() {
        let unmerged = [
            excluded("a.shop", "phx", ConflictReason::NotMerged),
            excluded("b.shop", "phx", ConflictReason::NotMerged),
        ];
        let check = definitions(&unmerged, 5, 5);
        assert_eq!(check.state, CheckState::Ok);
        assert!(check.seen.ends_with(
            "; 2 have the same name as a local service and are not merged with it: a.shop of phx \
             and others"
        ));
    }

    #[test]
    fn an_exceeded_import_limit_is_reported() {
        let check = over_limit(&"phx".parse().unwrap(), 10_000, 10_000, 42);
        assert_eq!((check.name.as_str(), check.state.as_str()), ("imports of phx", "warning"));
        assert!(check.seen.contains("limit 10000; rejected so far: 42 offers"));
    }
}
