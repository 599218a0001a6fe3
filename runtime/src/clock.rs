//! Wall clock time, for certificates, audit records and tokens. Use `Instant` to measure elapsed
//! time.

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// How often a [`ClockWatch`] reads the clocks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Smaller steps of the wall clock, such as leap seconds, are ignored until they add up to this.
const MIN_JUMP: Duration = Duration::from_secs(5);

/// Time since the Unix epoch, or zero if the clock is set earlier.
pub fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Whole seconds since the Unix epoch.
pub fn unix_now() -> u64 {
    since_epoch().as_secs()
}

/// Milliseconds since the Unix epoch.
pub fn unix_now_ms() -> u64 {
    u64::try_from(since_epoch().as_millis()).unwrap_or(u64::MAX)
}

/// Converts a time to Unix seconds.
pub fn unix_secs(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// Whether `time` is less than `max_age` ago. False after the clock was set back to before `time`.
pub fn is_recent(time: SystemTime, max_age: Duration) -> bool {
    time.elapsed().map_or_else(|ahead| ahead.duration() < MIN_JUMP, |age| age < max_age)
}

/// Sleeps until the next multiple of `period` since a time that the whole process shares. Periodic
/// tasks then wake up together, and a wake-up costs more than most of their work.
pub async fn next_tick(period: Duration) {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let origin = *ORIGIN;
    let now = tokio::time::Instant::now();
    let elapsed = now.into_std().saturating_duration_since(origin);
    let past = elapsed.as_nanos().checked_rem(period.as_nanos()).unwrap_or(0);
    let past = Duration::from_nanos(u64::try_from(past).unwrap_or(0));
    tokio::time::sleep_until(now + period.saturating_sub(past)).await;
}

/// Detects jumps of the wall clock. Timers stand still while a machine is suspended, so a task that
/// waits for a wall clock time must also wait for [`ClockWatch::jumped`].
#[derive(Debug)]
pub struct ClockWatch {
    wall: Duration,
    monotonic: Instant,
}

impl ClockWatch {
    /// Starts watching. Call it before computing a wait, so that no jump is missed.
    pub fn start() -> Self {
        Self { wall: since_epoch(), monotonic: Instant::now() }
    }

    /// Waits for a jump in either direction since the start or the last jump. Cancel safe.
    pub async fn jumped(&mut self) {
        while since_epoch().abs_diff(self.wall + self.monotonic.elapsed()) < MIN_JUMP {
            next_tick(POLL_INTERVAL).await;
        }
        *self = Self::start();
    }

    /// Sleeps for `duration`, or until the wall clock jumps.
    pub async fn sleep(&mut self, duration: Duration) {
        let _ = tokio::time::timeout(duration, self.jumped()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn a_jump_in_either_direction_ends_one_sleep() {
        for wall in [since_epoch() - MINUTE, since_epoch() + MINUTE] {
            let mut clock = ClockWatch { wall, ..ClockWatch::start() };
            let began = tokio::time::Instant::now();
            clock.sleep(MINUTE).await;
            assert!(began.elapsed() <= POLL_INTERVAL);
            clock.sleep(MINUTE).await;
            assert!(began.elapsed() >= MINUTE);
        }
    }

    #[test]
    fn neither_old_nor_future_times_are_recent() {
        let now = SystemTime::now();
        assert!(is_recent(now, MINUTE) && is_recent(now + Duration::from_secs(1), MINUTE));
        assert!(!is_recent(now - 2 * MINUTE, MINUTE) && !is_recent(now + MINUTE, 2 * MINUTE));
    }

    #[test]
    fn seconds_and_milliseconds_agree() {
        let before = unix_now();
        let ms = unix_now_ms();
        let after = unix_now();
        assert!((before..=after).contains(&(ms / 1000)));
        assert!(before > 1_700_000_000);
    }
}
