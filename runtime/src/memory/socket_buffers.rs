//! Sizes the buffers of TCP sockets, if they count toward the memory limit.

use super::call_growth::{self, CallMemoryGuard, count_call};
use super::cgroup;
use super::pressure::{MIN_SOCKET_BUFFER, is_short};

/// The window that Linux has offered before a connection is accepted.
const FIRST_WINDOW_BYTES: usize = 64 << 10;
/// A buffer takes at most the limit divided by this. A whole burst of connections gets that size.
const BUFFER_DIVISOR: u64 = 2048;
/// If all open calls had the size of a new buffer, they would take the limit divided by this.
const TOTAL_DIVISOR: u64 = 8;

/// The receive buffer for a new connection within this host; `None` lets the kernel choose.
///
/// It cannot shrink later without losing segments, so it depends on the number of open calls.
pub fn local_socket_buffer() -> Option<usize> {
    if !cgroup::counts_socket_buffers() {
        return None;
    }
    let limit = cgroup::limit()?;
    let share = limit / TOTAL_DIVISOR / call_growth::open_calls().max(1);
    let largest =
        if is_short() { MIN_SOCKET_BUFFER } else { MIN_SOCKET_BUFFER.max(limit / BUFFER_DIVISOR) };
    usize::try_from(share.clamp(MIN_SOCKET_BUFFER, largest)).ok()
}

/// The same for a connection that was accepted from another host, whose path may be long.
pub fn remote_socket_buffer() -> Option<usize> {
    (cgroup::counts_socket_buffers() && is_short()).then_some(FIRST_WINDOW_BYTES)
}

/// Counts the receive buffer of such a connection toward the expected memory, as two more calls.
pub fn count_remote_socket() -> Option<[CallMemoryGuard; 2]> {
    if cgroup::counts_socket_buffers() { Some([count_call()?, count_call()?]) } else { None }
}
