//! Checks for attestors whose keys this gateway lacks or cannot refresh.

use causeway_api::CheckResult;
use causeway_api::check::{failed, ok, warning};
use causeway_api::text::pluralize;
use causeway_gateway_state::attestor_cache::FailingAttestor;

/// Returns one result per failing attestor, a single `ok` if all `count` are fine, or nothing if
/// there are no attestors.
pub(super) fn check(count: usize, failing: &[FailingAttestor]) -> Vec<CheckResult> {
    if count > 0 && failing.is_empty() {
        return vec![ok(
            "attestors",
            format!("the keys of {} are available or being fetched", pluralize(count, "attestor")),
        )];
    }
    failing.iter().map(check_failing).collect()
}

fn check_failing(
    FailingAttestor { name, cause, has_cached_keys }: &FailingAttestor,
) -> CheckResult {
    let title = format!("attestor {name}");
    let fix = format!(
        "make the address reachable from this host, or correct jwksUri, certificateAuthority or \
         jwks in the document (`causeway get attestor {name} -o yaml`, `causeway explain \
         attestor`); the gateway retries automatically"
    );
    if *has_cached_keys {
        let seen = "its keys cannot be refreshed: workloads can join with the cached keys for at \
            most a day";
        return warning(title, seen, cause, fix);
    }
    failed(
        title,
        "its keys are missing: no workload can use it to join through this gateway",
        cause,
        fix,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;

    #[test]
    fn an_attestor_without_keys_is_named_with_the_cause() {
        assert!(check(0, &[]).is_empty());
        assert_eq!(check(2, &[])[0].state, CheckState::Ok);
        let failing = |has_cached_keys| {
            let cause = "cannot connect: connection refused".to_owned();
            [FailingAttestor { name: "prod".parse().unwrap(), cause, has_cached_keys }]
        };
        for (has_cached_keys, state) in [(true, "warning"), (false, "failed")] {
            let [found] = &check(1, &failing(has_cached_keys))[..] else { panic!("one for each") };
            assert_eq!((found.name.as_str(), found.state.as_str()), ("attestor prod", state));
            assert_eq!(found.cause.as_deref(), Some("cannot connect: connection refused"));
            assert!(
                found.fix.as_ref().is_some_and(|fix| fix.contains("causeway get attestor prod"))
            );
        }
    }
}
