//! Decides whether time limits are strict.

use std::time::Duration;

/// Whether timings are strict. `CAUSEWAY_SLOW=1` declares that the binaries are optimized and the
/// machine is otherwise idle.
pub fn is_measured() -> bool {
    std::env::var("CAUSEWAY_SLOW").as_deref() == Ok("1")
}

/// `limit` if [timings are strict](is_measured), otherwise three times that. Debug builds can stall
/// on a busy machine, which is not a defect.
pub fn within(limit: Duration) -> Duration {
    if is_measured() { limit } else { 3 * limit }
}
