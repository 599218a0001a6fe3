//! Builder for check results.

use crate::error::CliError;
use causeway_api::check;
use causeway_api::{CheckResult, CheckState};

/// Number of names listed before the rest are only counted.
const MAX_LISTED_NAMES: usize = 3;

/// A named check without a result yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct CheckBuilder {
    name: &'static str,
}

impl CheckBuilder {
    pub(super) fn new(name: &'static str) -> Self {
        Self { name }
    }

    /// The check passed.
    pub(super) fn ok(self, seen: impl Into<String>) -> CheckResult {
        check::ok(self.name, seen)
    }

    /// The check passed, with a caveat.
    pub(super) fn note(
        self,
        seen: impl Into<String>,
        cause: impl Into<String>,
        fix: impl Into<String>,
    ) -> CheckResult {
        CheckResult { state: CheckState::Ok.into(), ..self.warning(seen, cause, fix) }
    }

    /// The subject works, but is degraded.
    pub(super) fn warning(
        self,
        seen: impl Into<String>,
        cause: impl Into<String>,
        fix: impl Into<String>,
    ) -> CheckResult {
        check::warning(self.name, seen, cause, fix)
    }

    /// The check failed.
    pub(super) fn failed(
        self,
        seen: impl Into<String>,
        cause: impl Into<String>,
        fix: impl Into<String>,
    ) -> CheckResult {
        check::failed(self.name, seen, cause, fix)
    }

    /// The check failed with `error`, which supplies the cause and fix.
    pub(super) fn failed_with(self, error: &anyhow::Error) -> CheckResult {
        let causes: Vec<String> = error.chain().skip(1).map(ToString::to_string).collect();
        let failure = error.chain().find_map(|link| link.downcast_ref::<CliError>());
        let more = failure.map_or(&[][..], |failure| &failure.causes);
        let causes = [causes.as_slice(), more].concat().join("; ");
        let fix = failure.map(|failure| failure.fixes.join("; ")).filter(|fix| !fix.is_empty());
        let cause = Some(causes).filter(|causes| !causes.is_empty());
        CheckResult { state: CheckState::Failed.into(), cause, fix, ..self.ok(error.to_string()) }
    }
}

/// Joins the first few `names` and counts the rest.
pub(super) fn abbreviate_list<S: AsRef<str>>(names: &[S]) -> String {
    let first =
        names.iter().take(MAX_LISTED_NAMES).map(AsRef::as_ref).collect::<Vec<&str>>().join(", ");
    match names.len().saturating_sub(MAX_LISTED_NAMES) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_are_abbreviated() {
        assert_eq!(abbreviate_list(&["a", "b", "c"]), "a, b, c");
        assert_eq!(abbreviate_list(&["a", "b", "c", "d", "e"]), "a, b, c and 2 more");
    }

    #[test]
    fn an_error_becomes_seen_cause_and_fix() {
        let failure = CliError::new("refused", "cannot reach it")
            .cause("nothing listens")
            .fix("start it")
            .fix("wait");
        let check = CheckBuilder::new("admin API").failed_with(&failure.into());
        assert_eq!((check.state.as_str(), check.seen.as_str()), ("failed", "cannot reach it"));
        assert_eq!(
            (check.cause.as_deref(), check.fix.as_deref()),
            (Some("nothing listens"), Some("start it; wait"))
        );
        let check = CheckBuilder::new("x").failed_with(&anyhow::anyhow!("inner").context("outer"));
        assert_eq!(
            (check.seen.as_str(), check.cause.as_deref(), check.fix),
            ("outer", Some("inner"), None)
        );
    }
}
