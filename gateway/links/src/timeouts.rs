//! Timeouts of link connections.

use std::time::Duration;

/// Timeout for connecting to one address.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for the first frame of a connection.
pub(crate) const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for writing a frame. A peer that reads nothing for this long is disconnected.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for delivering the last frame of a connection.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
