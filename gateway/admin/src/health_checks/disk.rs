//! Checks that this gateway can persist its state.

use causeway_api::CheckResult;
use causeway_api::check::{failed, ok, warning};
use causeway_api::text::format_rough_duration;
use causeway_gateway_state::disk::{DiskSpace, DiskStatus, disk_space};
use std::path::Path;
use std::time::{Duration, Instant};

const NAME: &str = "disk";
/// A slower flush delays every registry change.
const SLOW_FLUSH: Duration = Duration::from_millis(500);

/// Reports the result of the test writes to `dir`.
pub(super) fn writable(dir: &Path, probe: &DiskStatus, now: Instant) -> CheckResult {
    let dir = dir.display();
    if let Some((cause, since)) = &probe.failure {
        let seen = format!(
            "{dir} has not been writable for {}",
            format_rough_duration(now.saturating_duration_since(*since))
        );
        let fix = "check the disk (space, mount, health); the gateway is not ready until it is \
            writable, and exits if its registry cannot write: in that case restart it";
        return failed(NAME, seen, cause.as_str(), fix);
    }
    let seen = format!("{dir} is writable, a flush took {} ms", probe.latency.as_millis());
    if probe.latency < SLOW_FLUSH {
        return ok(NAME, seen);
    }
    let cause = "the disk is slow: it delays every registry change and may cause lost elections";
    warning(
        NAME,
        seen,
        cause,
        "check the disk's load (`iostat -x 1`) and health, or move --data-dir to a faster disk",
    )
}

/// Checks the free disk space.
pub(super) fn available(dir: &Path) -> CheckResult {
    match DiskSpace::of(dir) {
        Ok(available) => disk_space(dir, available),
        Err(error) => failed(
            "disk space",
            format!("cannot inspect {}", dir.display()),
            error.to_string(),
            "check that the file system is still mounted",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;

    #[test]
    fn the_result_follows_the_last_probe() {
        let dir = Path::new("/data");
        let now = Instant::now();
        let took = |ms| DiskStatus { latency: Duration::from_millis(ms), failure: None };
        let healthy = writable(dir, &took(3), now);
        assert_eq!(
            (healthy.state.as_str(), healthy.seen.as_str()),
            ("ok", "/data is writable, a flush took 3 ms")
        );
        assert_eq!(writable(dir, &took(900), now).state, CheckState::Warning);
        let cause = "cannot write into /data: No space left on device";
        let full = DiskStatus { failure: Some((cause.into(), now)), ..took(3) };
        let check = writable(dir, &full, now + Duration::from_secs(30));
        assert_eq!((check.state.as_str(), check.cause.as_deref()), ("failed", Some(cause)));
        assert_eq!(check.seen, "/data has not been writable for 30 s");
        assert_eq!(available(Path::new("/nonexistent/causeway")).state, CheckState::Failed);
    }
}
