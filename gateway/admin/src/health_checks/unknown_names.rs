//! Checks documents and revocations for unknown names.

use super::MAX_LISTED;
use causeway_api::CheckResult;
use causeway_api::check::{ok, warning};
use causeway_api::text::join_limited;

const NAME: &str = "names";

/// `unknown` holds the location and the warning for each name.
pub(super) fn check(unknown: &[(String, String)]) -> CheckResult {
    if unknown.is_empty() {
        return ok(NAME, "all names referenced by documents exist");
    }
    let places = join_limited(unknown.iter().map(|(place, _)| place), MAX_LISTED, "; ");
    let seen = format!("{} possibly wrong: {places}", unknown.len());
    let causes = join_limited(unknown.iter().map(|(_, cause)| cause), MAX_LISTED, "; ");
    let fix = "correct the name and apply the document again, or create what is missing; `causeway \
        get KIND NAME -o yaml` shows a document";
    warning(NAME, seen, causes, fix)
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;

    #[test]
    fn unknown_names_are_reported_with_their_path() {
        assert_eq!(check(&[]).state, CheckState::Ok);
        let unknown: Vec<_> =
            (0..20).map(|n| (format!("route r{n}.shop"), format!("cause {n}"))).collect();
        let found = check(&unknown);
        assert!(
            found.seen.starts_with("20 possibly wrong: route r0.shop; route r1.shop;"),
            "{}",
            found.seen
        );
        assert!(found.seen.ends_with("; and 12 more"), "{}", found.seen);
        assert!(
            found.state == CheckState::Warning
                && found.cause.unwrap().starts_with("cause 0; cause 1")
        );
    }
}
