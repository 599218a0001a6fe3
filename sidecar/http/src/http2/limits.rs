//! What one HTTP/2 client may use.

use super::CONNECTION_WINDOW;
use std::time::Duration;

/// The limits of one connection.
#[derive(Clone, Copy, Debug)]
pub struct Http2Limits {
    pub(super) max_streams: u32,
    pub(super) connection_window: u32,
    /// How many requests it may cancel before their response, beyond half of all.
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
        Self {
            max_streams: 100,
            connection_window: 1 << 20,
            max_cancelled: 200,
            send_timeout: Some(send_timeout),
        }
    }
}
