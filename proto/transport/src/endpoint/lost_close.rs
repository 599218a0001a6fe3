//! Repeats the packet that closes a connection (RFC 9000 section 10.2.1).
//!
//! quinn forgets a closed connection after three probe timeouts, and gateways cannot route a
//! stateless reset. A peer that was unreachable in that time would wait for its idle timeout.

use super::OverlayEndpoint;
use crate::congestion::CongestionHandle;
use crate::overlay::virtual_addr;
use quinn::Connection;
use quinn_udp::Transmit;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const REPEAT_INTERVAL: Duration = Duration::from_secs(2);

impl OverlayEndpoint {
    /// Unless the peer confirms this side's [close](crate::close) of `connection`, repeats it for
    /// the idle timeout.
    pub async fn repeat_close(self, connection: Connection) {
        let until = Instant::now() + self.settings.idle_timeout;
        sleep(REPEAT_INTERVAL).await;
        if connection.stats().frame_rx.connection_close > 0 {
            return;
        }
        let Some(packet) = CongestionHandle::of(&connection).take_close_packet() else { return };
        drop(connection);
        tracing::debug!("repeating a close that the peer has not confirmed");
        let transmit = Transmit {
            destination: virtual_addr(),
            ecn: None,
            contents: &packet,
            segment_size: None,
            src_ip: None,
        };
        while Instant::now() < until {
            // fails only while the socket is full
            let _ = self.overlay.socket().try_send(&transmit);
            sleep(REPEAT_INTERVAL).await;
        }
    }
}
