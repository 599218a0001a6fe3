//! Tells when to use small buffers, and delays new work near the memory limit.

use super::{cgroup, private_bytes};
use std::cell::Cell;
use std::sync::PoisonError;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tokio::time::sleep;

const SHORT_PERCENT: u64 = 50;
const CRITICAL_PERCENT: u64 = 70;
/// The rest of the limit is for the kernel, the code, and work that has begun.
const FULL_PERCENT: u64 = 85;
const EXHAUSTED_PERCENT: u64 = 90;
const HARD_LIMIT_PERCENT: u64 = 95;
/// A process with less of the limit cannot relieve a group that others fill.
const RESPONSIBLE_PERCENT: u64 = 15;
/// How long a reading is valid, and the time for one waiter to allocate before the next continues.
const ADMISSION_INTERVAL: Duration = Duration::from_millis(5);
const FULL_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// After this time, the reading includes what a reservation has really needed.
const RESERVATION_PERIOD: Duration = Duration::from_secs(5);
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

thread_local! {
    static LAST_READING: Cell<Option<(Instant, u64)>> = const { Cell::new(None) };
}

/// Whether half of the memory limit is in use.
pub fn is_short() -> bool {
    cgroup::limit().is_some_and(|limit| used_percent(limit) >= SHORT_PERCENT)
}

/// Whether the streams that have begun could fill the rest of the limit.
pub fn is_critical() -> bool {
    cgroup::limit().is_some_and(|limit| used_percent(limit) >= CRITICAL_PERCENT)
}

/// Reserves `bytes` for work that will allocate them within seconds, if `spare` more are free too.
pub fn try_reserve(bytes: u64, spare: u64) -> bool {
    static RESERVATIONS: std::sync::Mutex<MemoryReservations> =
        std::sync::Mutex::new(MemoryReservations(None));
    let Some(limit) = cgroup::limit() else { return true };
    let used = limit / 100 * used_percent(limit);
    let most = (limit / 100 * FULL_PERCENT).saturating_sub(spare);
    RESERVATIONS.lock().unwrap_or_else(PoisonError::into_inner).try_add(
        Instant::now(),
        used,
        bytes,
        most,
    )
}

/// The time of the last reservation, and the bytes in use once all reservations are allocated.
struct MemoryReservations(Option<(Instant, u64)>);

impl MemoryReservations {
    fn try_add(&mut self, now: Instant, used: u64, bytes: u64, most: u64) -> bool {
        self.0.take_if(|(time, _)| now >= *time + RESERVATION_PERIOD);
        let total = self.0.map_or(used, |(_, expected)| expected.max(used)) + bytes;
        if total <= most {
            self.0 = Some((now, total));
        }
        total <= most
    }
}

/// Whether new work has to [wait](wait_for_room).
pub fn is_full() -> bool {
    cgroup::limit().is_some_and(|limit| used_percent(limit) >= FULL_PERCENT)
}

/// Whether new work must be refused, because even waiting takes memory.
pub fn is_at_hard_limit() -> bool {
    cgroup::limit().is_some_and(|limit| used_percent(limit) >= HARD_LIMIT_PERCENT)
}

/// Whether the work that has begun must slow down, and waiting work must give up its data.
pub fn is_exhausted() -> bool {
    cgroup::limit().is_some_and(|limit| used_percent(limit) >= EXHAUSTED_PERCENT)
}

/// Waits while the process is close to its memory limit.
pub async fn wait_for_room() {
    if let Some(limit) = cgroup::limit()
        && used_percent(limit) >= FULL_PERCENT
    {
        Box::pin(wait_in_turn(limit)).await;
    }
}

async fn wait_in_turn(limit: u64) {
    static QUEUE: Mutex<()> = Mutex::const_new(());
    let _turn = QUEUE.lock().await;
    sleep(ADMISSION_INTERVAL).await;
    while used_percent(limit) >= FULL_PERCENT {
        warn_waiting();
        sleep(FULL_CHECK_INTERVAL).await;
    }
}

/// Logs that new calls wait for memory, at most twice a minute.
pub fn warn_waiting() {
    static WARNED_AT: Mutex<Option<Instant>> = Mutex::const_new(None);
    if let Ok(mut warned_at) = WARNED_AT.try_lock()
        && warned_at.is_none_or(|time| time.elapsed() >= WARNING_INTERVAL)
    {
        *warned_at = Some(Instant::now());
        tracing::warn!(
            "new calls wait, to stay below {FULL_PERCENT} % of the cgroup's memory limit of {} \
             MiB: raise that limit",
            cgroup::limit().unwrap_or(0) >> 20
        );
    }
}

fn used_percent(limit: u64) -> u64 {
    if let Some((time, percent)) = LAST_READING.get()
        && time.elapsed() < ADMISSION_INTERVAL
    {
        return percent;
    }
    let share = |bytes: u64| bytes * 100 / limit.max(1);
    let mut percent = share(private_bytes().unwrap_or(0) as u64);
    if percent > RESPONSIBLE_PERCENT {
        // after a handover, the old process shares the limit
        percent = percent.max(cgroup::private_bytes().map_or(0, share));
    }
    LAST_READING.set(Some((Instant::now(), percent)));
    percent
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_count_once_until_the_reading_includes_them() {
        let now = Instant::now();
        let mut reservations = MemoryReservations(None);
        assert!(reservations.try_add(now, 10, 50, 100));
        assert!(!reservations.try_add(now, 10, 50, 100));
        assert!(reservations.try_add(now, 55, 40, 100));
        assert!(reservations.try_add(now + RESERVATION_PERIOD, 10, 50, 100));
    }
}
