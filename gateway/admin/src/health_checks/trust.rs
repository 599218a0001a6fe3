//! Checks for stalled rotations, expiring roots and too many revocations.

use causeway_api::CheckResult;
use causeway_api::check::{failed, ok, warning};
use causeway_api::text::format_rough_duration;
use causeway_catalog::GATEWAY_REVOCATIONS;
use causeway_gateway_state::ca_rotation::RotationBlocker;
use causeway_model::Revocation;
use std::time::{Duration, SystemTime};

/// A root that expires within this time should be replaced.
const ROOT_EXPIRY_WARNING: Duration = Duration::from_secs(30 * 24 * 3600);
/// A rotation step that takes longer than this is considered stalled.
const MAX_STEP_SECS: u64 = 600;

/// Checks the root rotation, whose current step started at `since`. Times are in Unix seconds.
pub(super) fn rotation(awaited: &[RotationBlocker], since: Option<u64>, now: u64) -> CheckResult {
    const NAME: &str = "root rotation";
    let Some(since) = since else { return ok(NAME, "none in progress") };
    let took = now.saturating_sub(since);
    let seen = format!(
        "in progress, current step running for {}",
        format_rough_duration(Duration::from_secs(took))
    );
    let blockers: Vec<String> = awaited.iter().filter_map(describe_blocker).collect();
    if blockers.is_empty() || took <= MAX_STEP_SECS {
        return ok(NAME, seen);
    }
    let fix = "`causeway gateways` and `causeway link list` show which members are offline; \
        `causeway ca` shows the rotation, and its help explains how to force a step, which locks \
        out offline members until they join again";
    warning(NAME, seen, format!("waiting for {}", blockers.join("; and for ")), fix)
}

/// Describes what blocks a step. Waiting for time to pass is not a problem.
fn describe_blocker(awaited: &RotationBlocker) -> Option<String> {
    match awaited {
        RotationBlocker::Members => Some(
            "a gateway of this cluster, or its sidecars, to receive the announced root".to_owned(),
        ),
        RotationBlocker::Cluster(name) => {
            Some(format!("cluster {name}, where some members do not have the announced root"))
        }
        RotationBlocker::Renewals => Some(
            "a connected gateway or sidecar to renew its certificate from the older root"
                .to_owned(),
        ),
        RotationBlocker::Time(_) => None,
    }
}

/// Checks a root certificate of this cluster, or of the linked cluster `of`.
pub(super) fn root(of: Option<&str>, expires: SystemTime, now: SystemTime) -> CheckResult {
    let name = of.map_or_else(
        || "root certificate".to_owned(),
        |cluster| format!("root certificate of {cluster}"),
    );
    let fix = of.map_or_else(
        || "`causeway ca rotate` replaces it without downtime".to_owned(),
        |cluster| format!(
            "ask the operator of {cluster} to run `causeway ca rotate`; the new root arrives over \
             the link"
        ),
    );
    let Ok(left) = expires.duration_since(now) else {
        let ago = now.duration_since(expires).unwrap_or_default();
        let cause =
            "certificates signed by it are no longer trusted, or this gateway's clock is wrong";
        return failed(name, format!("expired {} ago", format_rough_duration(ago)), cause, fix);
    };
    let seen = format!("expires in {}", format_rough_duration(left));
    if left < ROOT_EXPIRY_WARNING {
        warning(name, seen, "the root expires soon", fix)
    } else {
        ok(name, seen)
    }
}

/// Checks the number of revocations against the limit.
pub(super) fn revocations(count: usize) -> CheckResult {
    const NAME: &str = "revocations";
    let most = Revocation::MAX_PER_DOMAIN - GATEWAY_REVOCATIONS;
    let seen = format!("{count} of at most {most}");
    let fix = "each revocation expires after a little more than a day; `causeway reinstate` \
        removes unneeded ones; to refuse very many certificates, use `causeway ca rotate`, which \
        invalidates all older ones";
    if count >= most {
        return failed(
            NAME,
            seen,
            "the limit is reached: no more certificates can be revoked",
            fix,
        );
    }
    if count * 5 >= most * 4 {
        return warning(NAME, seen, "the revocation limit is almost reached", fix);
    }
    ok(NAME, seen)
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;

    #[test]
    fn a_stalled_rotation_names_its_blockers() {
        let waits = [RotationBlocker::Members, RotationBlocker::Cluster("phx".into())];
        assert_eq!(rotation(&[], None, 5_000).state, CheckState::Ok);
        assert_eq!(rotation(&waits, Some(4_400), 5_000).state, CheckState::Ok, "it has its time");
        let check = rotation(&waits, Some(4_000), 5_000);
        assert_eq!(
            (check.state.as_str(), check.seen.as_str()),
            ("warning", "in progress, current step running for 16 minutes")
        );
        let cause = check.cause.unwrap();
        assert!(
            cause.contains("a gateway of this cluster") && cause.contains("; and for cluster phx"),
            "{cause}"
        );
        let kept = rotation(&[RotationBlocker::Time(90_000)], Some(4_000), 50_000);
        assert_eq!(kept.state, CheckState::Ok, "a time that has to pass is no trouble");
        let renewals = rotation(
            &[RotationBlocker::Renewals, RotationBlocker::Time(90_000)],
            Some(4_000),
            50_000,
        );
        assert!(
            renewals.state == CheckState::Warning && renewals.cause.unwrap().contains("older root")
        );
    }

    #[test]
    fn an_expiring_root_is_reported_in_time() {
        let now = SystemTime::now();
        let day = Duration::from_secs(24 * 3600);
        assert_eq!(root(None, now + 365 * day, now).state, CheckState::Ok);
        let near = root(None, now + 29 * day, now);
        assert!(
            near.state == CheckState::Warning && near.fix.unwrap().contains("causeway ca rotate")
        );
        assert_eq!(root(None, now - day, now).state, CheckState::Failed);
        let theirs = root(Some("phx"), now + 2 * day, now);
        assert!(
            theirs.name == "root certificate of phx"
                && theirs.fix.unwrap().starts_with("ask the operator of phx")
        );
    }

    #[test]
    fn revocations_near_the_limit_are_reported() {
        let most = Revocation::MAX_PER_DOMAIN - GATEWAY_REVOCATIONS;
        let state = |count| revocations(count).state.to_string();
        assert_eq!((state(0), state(most / 2)), ("ok".into(), "ok".into()));
        assert_eq!((state(most * 9 / 10), state(most)), ("warning".into(), "failed".into()));
    }
}
