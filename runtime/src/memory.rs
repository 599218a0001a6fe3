//! The memory of this process: its limit, and returning what it has freed.

mod admission;
mod allocator;
mod call_growth;
mod cgroup;
mod pressure;
mod read_pacer;
mod reserve;
mod socket_buffers;
mod waiting_budget;

pub use admission::{
    admit_call, admit_during_drain, admit_handshake, admit_request, must_delay_handshake,
    must_queue, wait_for_request_room,
};
pub use allocator::{fix_thresholds, trim};
pub use call_growth::{CallMemoryGuard, count_call};
pub use cgroup::{counts_socket_buffers, limit};
pub use pressure::{
    expects_exhaustion, has_room_for, is_at_hard_limit, is_critical, is_exhausted, is_full,
    is_short, warn_waiting,
};
pub use read_pacer::{ReadPacer, unread_bytes, was_pacing_within};
pub use reserve::{AdmissionClass, MemoryReserveSlot};
pub use socket_buffers::{count_remote_socket, local_socket_buffer, remote_socket_buffer};
pub use waiting_budget::{MemoryLimitError, WaitingConnectionPermit};

use crate::clock::next_tick;
use std::time::{Duration, Instant};

const TRIM_INTERVAL: Duration = Duration::from_secs(4);
const CRITICAL_TRIM_INTERVAL: Duration = Duration::from_secs(1);
/// A process with less private memory has little to return, in bytes.
const SMALL_PROCESS: usize = 16 << 20;
const SMALL_PROCESS_TRIM_INTERVAL: Duration = Duration::from_secs(60);

/// Returns freed memory to the system regularly, and refills the reserve.
pub async fn trim_periodically() -> ! {
    let mut trimmed = Instant::now();
    loop {
        next_tick(if is_critical() { CRITICAL_TRIM_INTERVAL } else { TRIM_INTERVAL }).await;
        if trimmed.elapsed() >= SMALL_PROCESS_TRIM_INTERVAL || private_bytes() > Some(SMALL_PROCESS)
        {
            trim();
            trimmed = Instant::now();
        }
        if !is_critical() {
            reserve::reset();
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
