//! Constructors and formatting helpers for check results.

use super::api::CheckResult;
use crate::disk::DiskSpace;
use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

/// Free space below this, or below 5% of the disk, is a warning.
const LOW_SPACE_BYTES: u64 = 256 << 20;
/// Below this, the registry may fail to write its next snapshot.
const CRITICAL_SPACE_BYTES: u64 = 32 << 20;

/// A passed check.
pub(crate) fn ok(name: impl Into<String>, seen: impl Into<String>) -> CheckResult {
    CheckResult { name: name.into(), state: "ok".into(), seen: seen.into(), cause: None, fix: None }
}

/// A check that found degraded operation.
pub(crate) fn warning(
    name: impl Into<String>,
    seen: impl Into<String>,
    cause: impl Into<String>,
    fix: impl Into<String>,
) -> CheckResult {
    CheckResult {
        name: name.into(),
        state: "warning".into(),
        seen: seen.into(),
        cause: Some(cause.into()),
        fix: Some(fix.into()),
    }
}

/// A failed check.
pub(crate) fn failed(
    name: impl Into<String>,
    seen: impl Into<String>,
    cause: impl Into<String>,
    fix: impl Into<String>,
) -> CheckResult {
    CheckResult { state: "failed".into(), ..warning(name, seen, cause, fix) }
}

/// Joins the first `limit` names and appends the number of omitted ones.
pub(crate) fn join_limited<S: AsRef<str>>(
    names: impl IntoIterator<Item = S>,
    limit: usize,
    separator: &str,
) -> String {
    let mut names = names.into_iter();
    let mut text = String::new();
    for name in names.by_ref().take(limit) {
        text.push_str(if text.is_empty() { "" } else { separator });
        text.push_str(name.as_ref());
    }
    match names.count() {
        0 => text,
        more => format!("{text}{separator}and {more} more"),
    }
}

/// Formats a count with its noun: `1 voter`, `2 voters`.
pub fn pluralize<N: Copy + Display + PartialEq + From<u8>>(count: N, one: &str) -> String {
    let end = if count == N::from(1) { "" } else { "s" };
    format!("{count} {one}{end}")
}

/// Formats a duration in the largest unit that fits at least twice.
pub(crate) fn format_rough_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    for (unit, size) in [("days", 86_400), ("hours", 3_600), ("minutes", 60)] {
        if seconds >= 2 * size {
            return format!("{} {unit}", seconds / size);
        }
    }
    format!("{seconds} s")
}

/// Checks the free space on the disk that holds `dir`.
pub(crate) fn disk_space(dir: &Path, available: DiskSpace) -> CheckResult {
    const NAME: &str = "disk space";
    let seen = format!(
        "{} MiB of {} MiB free at {}",
        available.free >> 20,
        available.total >> 20,
        dir.display()
    );
    let fix = "free up space or enlarge the file system; `du -x` shows what fills it; the registry \
        itself needs a few times the size of a backup";
    if available.free < CRITICAL_SPACE_BYTES {
        let cause =
            "the disk is full or almost full: a gateway exits when its registry cannot write";
        return failed(NAME, seen, cause, fix);
    }
    if available.free < LOW_SPACE_BYTES || available.free < available.total / 20 {
        let cause = "the disk is nearly full: once it is full, this gateway stops participating in \
            the registry and exits";
        return warning(NAME, seen, cause, fix);
    }
    ok(NAME, seen)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_spelled_in_a_unit_that_fits() {
        for (seconds, text) in [
            (0, "0 s"),
            (119, "119 s"),
            (120, "2 minutes"),
            (7_200, "2 hours"),
            (200_000, "2 days"),
        ] {
            assert_eq!(format_rough_duration(Duration::from_secs(seconds)), text);
        }
    }

    #[test]
    fn a_list_that_is_cut_off_says_so() {
        assert_eq!(join_limited(["a", "b"], 2, ", "), "a, b");
        assert_eq!(join_limited((0..20).map(|n| n.to_string()), 2, "; "), "0; 1; and 18 more");
        assert_eq!(join_limited([""; 0], 2, ", "), "");
    }

    #[test]
    fn what_is_not_fine_says_why_and_what_to_do() {
        assert_eq!(ok("a", "b").cause, None);
        let bad = failed("a", "b", "c", "d");
        assert_eq!(
            (bad.state.as_str(), bad.cause.as_deref(), bad.fix.as_deref()),
            ("failed", Some("c"), Some("d"))
        );
        assert_eq!(warning("a", "b", "c", "d").state, "warning");
    }

    #[test]
    fn a_disk_that_fills_up_is_told_of_in_time() {
        let state = |free_mib: u64, total_mib: u64| {
            disk_space(
                Path::new("/data"),
                DiskSpace { free: free_mib << 20, total: total_mib << 20 },
            )
            .state
        };
        assert_eq!(state(10_000, 100_000), "ok");
        assert_eq!(state(4_999, 100_000), "warning", "less than a twentieth");
        assert_eq!(state(255, 1_000), "warning");
        assert_eq!(state(31, 1_000), "failed");
        assert_eq!(
            disk_space(Path::new("/data"), DiskSpace { free: 300 << 20, total: 1 << 30 }).seen,
            "300 MiB of 1024 MiB free at /data"
        );
    }
}
