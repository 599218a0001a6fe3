//! What one HTTP/2 client may use.

use super::CONNECTION_WINDOW;
use std::sync::LazyLock;
use std::time::Duration;

/// The initial flow control window per stream, which a slow reader fills.
const MAX_STREAM_WINDOW: u32 = 256 << 10;
/// Half of the protocol's initial window. h2 returns credit by then, so a stream that has begun
/// before the settings arrived still gets more.
const MIN_STREAM_WINDOW: u32 = 32 << 10;
/// A restricted window is this part of the ordinary one.
const RESTRICTED_DIVISOR: u32 = 8;
pub(super) const SMALLEST_WINDOW: u32 = MIN_STREAM_WINDOW / RESTRICTED_DIVISOR;
/// This many full windows would reach the memory limit.
const WINDOWS_PER_LIMIT: u64 = 4096;

/// The initial stream window.
pub(super) static APPLICATION_WINDOW: LazyLock<u32> = LazyLock::new(|| {
    let share = causeway_runtime::memory::limit().unwrap_or(u64::MAX) / WINDOWS_PER_LIMIT;
    u32::try_from(share).unwrap_or(u32::MAX).clamp(MIN_STREAM_WINDOW, MAX_STREAM_WINDOW)
});

/// The stream window if there are many bodies, or little memory.
pub(super) fn restricted_window() -> u32 {
    *APPLICATION_WINDOW / RESTRICTED_DIVISOR
}

/// How much of a stream may wait for its socket, if the receiver's window is larger.
pub(super) fn send_buffer_size() -> usize {
    match *APPLICATION_WINDOW {
        MAX_STREAM_WINDOW => MAX_STREAM_WINDOW as usize,
        _ => restricted_window() as usize,
    }
}

/// The limits of one connection.
#[derive(Clone, Copy, Debug)]
pub struct Http2Limits {
    pub(super) max_streams: u32,
    pub(super) connection_window: u32,
    /// How many requests it may cancel in a burst before their response, beyond half of all.
    pub(super) max_cancelled: u64,
    /// How long a response may wait for the client's window.
    pub(super) send_timeout: Option<Duration>,
}

impl Http2Limits {
    /// For an application of the cluster.
    pub const APPLICATION: Self = Self {
        max_streams: 1000,
        connection_window: CONNECTION_WINDOW,
        max_cancelled: u64::MAX,
        send_timeout: None,
    };

    /// For a client on the internet.
    pub fn outside(send_timeout: Duration) -> Self {
        let max_streams = 100;
        Self {
            max_streams,
            // h2 holds back up to a third, and stalled streams must not block others
            connection_window: 2 * max_streams * *APPLICATION_WINDOW,
            max_cancelled: 200,
            send_timeout: Some(send_timeout),
        }
    }
}
