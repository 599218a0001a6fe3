//! Decides whether time limits are strict.

use std::time::Duration;

/// Whether figures count: `CAUSEWAY_SLOW` is 1, which says that the binaries are optimised and that
/// nothing else runs on the machine.
pub fn is_measured() -> bool {
    std::env::var("CAUSEWAY_SLOW").as_deref() == Ok("1")
}

/// `limit` where [figures count](is_measured). Elsewhere three times as much: debug builds stand
/// still now and then when other programs have the cores, and that is no defect.
pub fn within(limit: Duration) -> Duration {
    if is_measured() { limit } else { 3 * limit }
}
