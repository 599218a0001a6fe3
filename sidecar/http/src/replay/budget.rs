//! Limits the memory that all requests together use for replays.

use std::sync::LazyLock;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The budget is the memory limit divided by this.
const LIMIT_DIVISOR: u64 = 16;
/// Bodies up to this size need no reservation.
pub(super) const FREE_BYTES: usize = 8 << 10;

static FULL_BUFFERS: LazyLock<Semaphore> = LazyLock::new(|| {
    let bytes = causeway_runtime::memory::limit().unwrap_or(u64::MAX) / LIMIT_DIVISOR;
    Semaphore::new(usize::try_from(bytes).unwrap_or(usize::MAX) / super::MAX_BUFFERED_BYTES)
});

/// Reserves one full buffer, if there is room.
pub(super) fn reserve() -> Option<SemaphorePermit<'static>> {
    FULL_BUFFERS.try_acquire().ok()
}
