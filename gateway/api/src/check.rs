//! Results of diagnostic checks, and their constructors.

use crate::states::CheckState;
use causeway_model::MaybeKnown;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Result of one diagnostic check.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CheckResult {
    /// What was checked.
    pub name: String,
    /// `ok`, `warning` or `failed`.
    pub state: MaybeKnown<CheckState>,
    /// What was observed.
    pub seen: String,
    /// The likely cause, unless the state is `ok`.
    pub cause: Option<String>,
    /// The suggested fix.
    pub fix: Option<String>,
}

/// The name of the check that fails while a gateway serves only the admin API.
pub const WAIT_FILE_CHECK: &str = "wait-file";

/// A passed check.
pub fn ok(name: impl Into<String>, seen: impl Into<String>) -> CheckResult {
    CheckResult {
        name: name.into(),
        state: CheckState::Ok.into(),
        seen: seen.into(),
        cause: None,
        fix: None,
    }
}

/// A check that found degraded operation.
pub fn warning(
    name: impl Into<String>,
    seen: impl Into<String>,
    cause: impl Into<String>,
    fix: impl Into<String>,
) -> CheckResult {
    CheckResult {
        name: name.into(),
        state: CheckState::Warning.into(),
        seen: seen.into(),
        cause: Some(cause.into()),
        fix: Some(fix.into()),
    }
}

/// A failed check.
pub fn failed(
    name: impl Into<String>,
    seen: impl Into<String>,
    cause: impl Into<String>,
    fix: impl Into<String>,
) -> CheckResult {
    CheckResult { state: CheckState::Failed.into(), ..warning(name, seen, cause, fix) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_and_failures_have_a_cause_and_a_fix() {
        assert_eq!(ok("a", "b").cause, None);
        let bad = failed("a", "b", "c", "d");
        assert_eq!(
            (bad.state.as_str(), bad.cause.as_deref(), bad.fix.as_deref()),
            ("failed", Some("c"), Some("d"))
        );
        assert_eq!(warning("a", "b", "c", "d").state, CheckState::Warning);
    }
}
