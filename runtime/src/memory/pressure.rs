//! Tells when to use small buffers, and when to delay new work.

use super::{call_growth, cgroup, private_bytes};
use std::cell::Cell;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

const SHORT_PERCENT: u64 = 50;
const CRITICAL_PERCENT: u64 = 70;
/// The rest of the limit is for the kernel, the code, and work that has begun.
const FULL_PERCENT: u64 = 85;
const EXHAUSTED_PERCENT: u64 = 90;
const HARD_LIMIT_PERCENT: u64 = 95;
/// A process with less of the limit cannot relieve a group that others fill.
const RESPONSIBLE_PERCENT: u64 = 15;
/// How long a reading is valid.
pub(super) const READING_LIFETIME: Duration = Duration::from_millis(5);
/// A reading also expires once the limit divided by this has been allocated.
const READING_DIVISOR: u64 = 64;
/// The smallest receive buffer that a socket gets.
pub(super) const MIN_SOCKET_BUFFER: u64 = 16 << 10;
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

thread_local! {
    static BYTES_SINCE_READING: Cell<u64> = const { Cell::new(0) };
    static LAST_READING: Cell<Option<(Instant, MemoryUsage)>> = const { Cell::new(None) };
}

/// Whether half of the memory limit is in use.
pub fn is_short() -> bool {
    usage().expected >= SHORT_PERCENT
}

/// Whether the streams that have begun could fill the rest of the limit.
pub fn is_critical() -> bool {
    usage().expected >= CRITICAL_PERCENT
}

/// Whether `bytes` more would not make the memory [full](is_full).
pub fn has_room_for(bytes: u64) -> bool {
    cgroup::limit().is_none_or(|limit| usage().expected + bytes * 100 / limit.max(1) < FULL_PERCENT)
}

/// Whether new work has to wait.
pub fn is_full() -> bool {
    usage().expected >= FULL_PERCENT
}

/// The same, without what new calls may still allocate.
pub(super) fn is_measured_full() -> bool {
    usage().measured >= FULL_PERCENT
}

/// Whether new work must be refused, because even waiting takes memory.
pub fn is_at_hard_limit() -> bool {
    usage().measured >= HARD_LIMIT_PERCENT
}

/// Whether waiting work should give up its data, if that can be sent again.
pub fn expects_exhaustion() -> bool {
    usage().expected >= EXHAUSTED_PERCENT
}

/// Whether the work that has begun must slow down.
pub fn is_exhausted() -> bool {
    usage().measured >= EXHAUSTED_PERCENT
}

/// By how many percent of the limit the memory is [exhausted](is_exhausted), if it is. Only the
/// growth of private memory counts, because slower reads would keep socket buffers full.
pub(super) fn excess_percent() -> Option<u64> {
    let usage = usage();
    let growth = usage.private.saturating_sub(usage.lowest_private?);
    Some(usage.measured.saturating_sub(EXHAUSTED_PERCENT).min(growth))
}

/// Records `bytes` that the last reading lacks.
pub(super) fn count_allocation(bytes: u64) {
    BYTES_SINCE_READING.set(BYTES_SINCE_READING.get().saturating_add(bytes));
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

/// The memory in use, as percentages of the limit.
#[derive(Clone, Copy, Default)]
struct MemoryUsage {
    measured: u64,
    /// The part of it that is not socket buffers.
    private: u64,
    /// The lowest value of that since the memory is exhausted, if it is.
    lowest_private: Option<u64>,
    /// Including what new calls may still allocate.
    expected: u64,
    /// The estimate for all calls that were open then, in bytes.
    call_bytes: u64,
}

fn usage() -> MemoryUsage {
    let Some(limit) = cgroup::limit() else { return MemoryUsage::default() };
    let share = |bytes: u64| bytes * 100 / limit.max(1);
    if let Some((time, usage)) = LAST_READING.get()
        && time.elapsed() < READING_LIFETIME
        && BYTES_SINCE_READING.get() < limit / READING_DIVISOR
    {
        let added = call_growth::open_bytes().saturating_sub(usage.call_bytes);
        return MemoryUsage { expected: usage.expected + share(added), ..usage };
    }
    let mut measured = share(private_bytes().unwrap_or(0) as u64);
    let mut sockets = 0;
    // a small process can fill the limit with its sockets
    if measured > RESPONSIBLE_PERCENT || cgroup::counts_socket_buffers() {
        let group = cgroup::usage().unwrap_or_default();
        let socket_bytes = group.socket_bytes.max(offered_socket_bytes());
        sockets = share(socket_bytes);
        measured += sockets;
        if measured > RESPONSIBLE_PERCENT {
            // after a handover, the old process shares the limit
            measured = measured.max(share(group.private_bytes + socket_bytes));
        }
    }
    let private = measured - sockets;
    let earlier = LAST_READING.get().and_then(|(_, usage)| usage.lowest_private);
    let lowest = private.min(earlier.unwrap_or(EXHAUSTED_PERCENT));
    let usage = MemoryUsage {
        measured,
        private,
        lowest_private: (measured >= EXHAUSTED_PERCENT).then_some(lowest),
        call_bytes: call_growth::open_bytes(),
        expected: measured + share(call_growth::expected_bytes()),
    };
    BYTES_SINCE_READING.set(0);
    LAST_READING.set(Some((Instant::now(), usage)));
    usage
}

/// What peers can put into the buffers of open sockets at any time, if that counts.
fn offered_socket_bytes() -> u64 {
    if !cgroup::counts_socket_buffers() {
        return 0;
    }
    // the size is the number of descriptors, or 0 before Linux 6.2
    std::fs::metadata("/proc/self/fd").map_or(0, |open| open.len()) * MIN_SOCKET_BUFFER
}
