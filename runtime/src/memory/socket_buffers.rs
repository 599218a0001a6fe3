//! Sizes the buffers of the application's sockets, if they count toward the memory limit.

use super::pressure::is_short;
use super::{call_growth, cgroup};

const MIN_BYTES: u64 = 16 << 10;
/// What Linux starts with.
const USUAL_BYTES: u64 = 128 << 10;
/// A buffer may be larger than that if it takes at most the limit divided by this.
const BUFFER_DIVISOR: u64 = 2048;
/// If all open calls had the size of a new buffer, they would take the limit divided by this.
const TOTAL_DIVISOR: u64 = 8;

/// The receive buffer for a new connection within this host; `None` lets the kernel choose.
///
/// It cannot shrink later without losing segments, so it depends on the number of open calls.
pub fn local_socket_buffer() -> Option<usize> {
    let limit = cgroup::limit().filter(|_| cgroup::counts_socket_buffers())?;
    let share = limit / TOTAL_DIVISOR / call_growth::open_calls().max(1);
    let largest = if is_short() { MIN_BYTES } else { USUAL_BYTES.max(limit / BUFFER_DIVISOR) };
    usize::try_from(share.clamp(MIN_BYTES, largest)).ok()
}
