//! The memory of this process: its limit, and returning what it has freed.

mod allocator;
mod cgroup;

pub use allocator::{fix_thresholds, trim};
pub use cgroup::limit;

use crate::clock::next_tick;
use std::convert::Infallible;
use std::sync::LazyLock;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::sleep;

const TRIM_INTERVAL: Duration = Duration::from_secs(4);
/// A process with less private memory has too little to return, in bytes.
const TRIM_ABOVE: usize = 16 << 20;
/// The rest of the limit is for the kernel, the code, and work that has begun.
const FULL_PERCENT: u64 = 85;
const FULL_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The time for one waiter to allocate its memory, before the next one continues.
const ADMISSION_INTERVAL: Duration = Duration::from_millis(5);

/// Waits while the process is close to its memory limit.
pub async fn wait_for_room() {
    static QUEUE: Mutex<()> = Mutex::const_new(());
    if !is_full() {
        return;
    }
    let _first = QUEUE.lock().await;
    sleep(ADMISSION_INTERVAL).await;
    while is_full() {
        sleep(FULL_CHECK_INTERVAL).await;
    }
}

fn is_full() -> bool {
    static LIMIT: LazyLock<Option<u64>> = LazyLock::new(limit);
    LIMIT.is_some_and(|limit| {
        private_bytes().is_some_and(|used| used as u64 > limit / 100 * FULL_PERCENT)
    })
}

/// Returns freed memory to the system every few seconds.
pub async fn trim_periodically() -> Infallible {
    loop {
        next_tick(TRIM_INTERVAL).await;
        if private_bytes() > Some(TRIM_ABOVE) {
            trim();
        }
    }
}

/// `None` on a system without `/proc`.
fn private_bytes() -> Option<usize> {
    let statm = std::fs::read_to_string("/proc/self/statm").ok()?;
    let mut pages = statm.split(' ').skip(1).map_while(|field| field.parse::<usize>().ok());
    let resident = pages.next()?;
    let shared = pages.next()?;
    Some(resident.saturating_sub(shared) * rustix::param::page_size())
}
